import java.io.File;
import java.net.InetAddress;
import java.net.ServerSocket;
import java.net.Socket;
import java.net.SocketTimeoutException;
import java.util.ArrayList;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.Executors;
import java.util.concurrent.ScheduledExecutorService;
import java.util.concurrent.SynchronousQueue;
import java.util.concurrent.TimeUnit;

/** Performs the rounds of ../../supervisor/busy.rs, such as "allocate,clock:sleep:50". */
public class Busy {
    static final ScheduledExecutorService TIMERS = Executors.newSingleThreadScheduledExecutor();
    static volatile boolean done;
    static volatile byte[] garbage;
    static volatile long count;

    interface Work {
        void run() throws Exception;
    }

    static Thread start(Work work) {
        var thread = new Thread(() -> {
            try {
                work.run();
            } catch (Exception error) {
                error.printStackTrace();
                System.exit(1);
            }
        });
        thread.start();
        return thread;
    }

    static void loop(String shape) throws Exception {
        switch (shape) {
            case "spin" -> { while (!done) {} }
            case "count" -> { while (!done) count += Long.toBinaryString(count).length(); }
            case "allocate" -> { while (!done) garbage = new byte[64]; }
            case "collect" -> { while (!done) System.gc(); }
            case "clock" -> { while (!done) count = System.nanoTime(); }
            case "yield" -> { while (!done) Thread.yield(); }
            case "lock" -> { while (!done) synchronized (Busy.class) { garbage = null; } }
            case "hold" -> { while (!done) synchronized (Busy.class) { Thread.yield(); } }
            case "nap" -> { while (!done) synchronized (Busy.class) { Thread.sleep(1); } }
            case "call" -> { while (!done) new File("missing").exists(); }
            case "exchange" -> {
                var values = new SynchronousQueue<Boolean>();
                start(() -> { while (values.take()) {} });
                while (!done) values.put(true);
                values.put(false);
            }
            default -> throw new IllegalArgumentException(shape);
        }
    }

    static void await(String kind, int ms) throws Exception {
        switch (kind) {
            case "sleep" -> Thread.sleep(ms);
            case "timer" -> {
                var fired = new CountDownLatch(1);
                TIMERS.schedule(fired::countDown, ms, TimeUnit.MILLISECONDS);
                fired.await();
            }
            case "socket", "timeout" -> {
                try (var listener = new ServerSocket(0, 1, InetAddress.getLoopbackAddress());
                        var client = new Socket(listener.getInetAddress(), listener.getLocalPort());
                        var server = listener.accept()) {
                    if (kind.equals("socket")) {
                        start(() -> { Thread.sleep(ms); server.getOutputStream().write(1); });
                    } else {
                        client.setSoTimeout(ms);
                    }
                    client.getInputStream().read();
                } catch (SocketTimeoutException expected) {
                    // Only the kind "timeout" sets one.
                }
            }
            default -> throw new IllegalArgumentException(kind);
        }
    }

    public static void main(String[] rounds) throws Exception {
        for (var round : rounds) {
            var parts = round.split(":");
            var loops = new ArrayList<Thread>();
            long began = System.nanoTime();
            done = false;
            for (var shape : parts[0].split(",")) loops.add(start(() -> loop(shape)));
            await(parts[1], Integer.parseInt(parts[2]));
            synchronized (Busy.class) { done = true; }
            for (var loop : loops) loop.join();
            System.out.println(round + " " + (System.nanoTime() - began) / 1_000_000);
        }
        TIMERS.shutdown();
    }
}
