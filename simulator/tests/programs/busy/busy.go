// Performs the rounds of ../../supervisor/busy.rs, such as "allocate,clock:sleep:50".
package main

import (
	"fmt"
	"net"
	"os"
	"runtime"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"
)

var (
	garbage []byte
	count   uint64
	mutex   sync.Mutex
)

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

func loop(shape string, done *int32) {
	repeat := func(step func()) {
		for atomic.LoadInt32(done) == 0 {
			step()
		}
	}
	switch shape {
	case "spin":
		for atomic.LoadInt32(done) == 0 {
		}
	case "count":
		repeat(func() { atomic.AddUint64(&count, 1) })
	case "allocate":
		repeat(func() { garbage = make([]byte, 64) })
	case "collect":
		repeat(runtime.GC)
	case "clock":
		repeat(func() { time.Now() })
	case "yield":
		repeat(runtime.Gosched)
	case "lock":
		repeat(func() { mutex.Lock(); garbage = nil; mutex.Unlock() })
	case "hold":
		repeat(func() { mutex.Lock(); _, _ = syscall.Select(0, nil, nil, nil, &syscall.Timeval{}); mutex.Unlock() })
	case "nap":
		repeat(func() { mutex.Lock(); time.Sleep(time.Millisecond); mutex.Unlock() })
	case "call":
		repeat(func() { _, _ = os.Stat("missing") })
	case "exchange":
		values := make(chan int)
		go func() {
			for range values {
			}
		}()
		repeat(func() { values <- 1 })
		close(values)
	default:
		panic(shape)
	}
}

func wait(kind string, length time.Duration) {
	switch kind {
	case "sleep":
		time.Sleep(length)
	case "timer":
		fired := make(chan bool)
		time.AfterFunc(length, func() { close(fired) })
		<-fired
	case "socket", "timeout":
		listener := must(net.Listen("tcp", "127.0.0.1:0"))
		defer listener.Close()
		client := must(net.Dial("tcp", listener.Addr().String()))
		defer client.Close()
		server := must(listener.Accept())
		defer server.Close()
		if kind == "socket" {
			time.AfterFunc(length, func() { must(server.Write([]byte{1})) })
		} else {
			must(0, client.SetReadDeadline(time.Now().Add(length)))
		}
		if _, err := client.Read(make([]byte, 1)); os.IsTimeout(err) != (kind == "timeout") {
			panic(err)
		}
	default:
		panic(kind)
	}
}

func main() {
	for _, round := range os.Args[1:] {
		parts := strings.Split(round, ":")
		var done int32
		var loops sync.WaitGroup
		began := time.Now()
		for _, shape := range strings.Split(parts[0], ",") {
			loops.Add(1)
			go func(shape string) { defer loops.Done(); loop(shape, &done) }(shape)
		}
		wait(parts[1], must(time.ParseDuration(parts[2]+"ms")))
		mutex.Lock()
		atomic.StoreInt32(&done, 1)
		mutex.Unlock()
		loops.Wait()
		fmt.Println(round, time.Since(began).Milliseconds())
	}
}
