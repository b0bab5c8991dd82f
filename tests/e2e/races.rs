//! A standalone command in the simulator: races between its threads, and deadlocks.

use std::path::Path;
use std::process::Command;

use labrys_prerequisites::requires;

use crate::common::{INVALID, UNKNOWN, finish, labrys, names_in, run};
use crate::services::project;

fn compile(directory: &Path, options: &str) {
    let mut command = Command::new("cc");
    command.args(["-g", "-pthread", "test.c", "-o", "test"]).args(options.split(' '));
    finish(command.current_dir(directory)).expect_code(0);
}

/// Expects `./test` to fail with some seed and to replay, and `./test fixed` to pass with the same
/// seeds.
fn expect_race(directory: &Path) {
    let series = run(directory, "sim --seed 1 --test-count 300 --jobs 1 --json -- ./test");
    let runs = &series.expect_code(INVALID).json()["runs"];
    run(directory, "sim labrys-runs/latest/test.toml")
        .expect_code(INVALID)
        .expect_words(&["replayed: identical"]);
    run(directory, &format!("sim --seed 1 --test-count {runs} -- ./test fixed")).expect_code(0);
}

#[requires("cc")]
#[test]
fn a_gap_between_two_stores_is_found_in_c() {
    let source = "#include <pthread.h>
        static volatile int is_set, limit;
        static void *configure(void *is_fixed) { if (is_fixed) limit = 10; is_set = 1; limit = \
        10; return 0; }
        int main(int count, char **words) {
            pthread_t other;
            pthread_create(&other, 0, configure, words[1]);
            return is_set && !limit;
        }";
    let project = project(&[("test.c", source)]);
    for options in ["-O2 -pie", "-O0 -no-pie"] {
        compile(project.path(), options);
        expect_race(project.path());
    }
}

#[requires("go")]
#[test]
fn a_lost_update_is_found_in_go_without_symbols() {
    let source = r#"package main
        import ("os"; "sync/atomic")
        var total int32
        func add(done chan bool) {
            if len(os.Args) > 1 {
                atomic.AddInt32(&total, 1)
            } else {
                atomic.StoreInt32(&total, atomic.LoadInt32(&total) + 1)
            }
            done <- true
        }
        func main() {
            done := make(chan bool)
            go add(done); go add(done)
            <-done; <-done
            os.Exit(2 - int(total))
        }"#;
    let project = project(&[("test.go", source)]);
    finish(
        Command::new("go").args(["build", "-ldflags=-s -w", "test.go"]).current_dir(project.path()),
    )
    .expect_code(0);
    expect_race(project.path());
}

#[requires("cc")]
#[test]
fn breakpoints_do_not_disturb_forks_signals_or_a_programs_own_traps() {
    let source =
        "#include <pthread.h>\n#include <signal.h>\n#include <sys/wait.h>\n#include <unistd.h>
        static _Atomic int sum, signals;
        static void count(int _) { signals++; }
        static void *add(void *_) { for (int i = 0; i < 100000; i++) sum++; return 0; }
        int main() {
            pthread_t other; int status;
            signal(SIGTRAP, count);
            signal(SIGUSR1, count);
            pthread_create(&other, 0, add, 0);
            if (!fork()) sum = 0, add(0), execlp(sum == 100000 ? \"true\" : \"false\", \"\", NULL);
            kill(getpid(), SIGUSR1);
            __asm__(\"int3\");
            raise(SIGTRAP);
            signal(SIGTRAP, SIG_IGN), raise(SIGTRAP);
            add(0), pthread_join(other, 0), wait(&status);
            return status || sum != 200000 || signals != 3;
        }";
    let project = project(&[("test.c", source)]);
    compile(project.path(), "-O1");
    run(project.path(), "sim --seed 1 --test-count 12 -- ./test").expect_code(0);
}

#[requires("cc")]
#[test]
fn a_wait_is_a_deadlock_only_if_nothing_can_end_it() {
    let source = "#include <pthread.h>\n#include <semaphore.h>\n#include <signal.h>\n\
        #include <unistd.h>
        static sem_t work; static int ends[2]; static char data[1 << 20];
        static void post(int _) { sem_post(&work); }
        static void *consume(void *_) { while (sem_wait(&work)); return 0; }
        static void join() { pthread_t other; pthread_create(&other, 0, consume, 0); \
        pthread_join(other, 0); }
        int main() { sem_init(&work, 0, 0); pipe(ends); signal(SIGALRM, post); BODY; }";
    let project = project(&[("test.c", source)]);
    for (body, code, words) in [
        ("join()", INVALID, &["deadlock", "consume (test.c:7)", "join (test.c:8)"][..]),
        ("write(ends[1],data,sizeof(data))", INVALID, &["deadlock", "main (test.c:9)"]),
        ("alarm(1);join()", 0, &[]),
        ("if(fork())join();else{sleep(1);kill(getppid(),SIGALRM);}", 0, &[]),
        ("if(!fork())join()", 0, &[]),
        ("alarm(9999);join()", UNKNOWN, &["cut off"]),
        ("pause()", UNKNOWN, &["cut off"]),
    ] {
        compile(project.path(), &format!("-DBODY={body}"));
        run(project.path(), "sim --seed 1 --time-limit 2s --recovery-timeout 2s -- ./test")
            .expect_code(code)
            .expect_words(words);
    }
}

#[requires("cc")]
#[test]
fn a_program_is_not_blamed_for_a_copy_of_a_breakpoint() {
    let source = "#include <pthread.h>\n#include <string.h>\n#include <sys/mman.h>
        static void *same(void *it) { return it; }
        int main() {
            pthread_t other;
            pthread_create(&other, 0, same, 0);
            void *(*copy)(void *) = memcpy(mmap(0, 4096, 7, MAP_PRIVATE | MAP_ANONYMOUS, -1, 0), \
        same, 64);
            return copy(0) != 0;
        }";
    let project = project(&[("test.c", source)]);
    compile(project.path(), "-O1");
    let with_seed = |seed| run(project.path(), &format!("sim --seed {seed} -- ./test"));
    let seed = (1..40).find(|&seed| with_seed(seed).code != Some(0)).unwrap();
    with_seed(seed).expect_code(255).expect_words(&["Strip its symbols"]);
    compile(project.path(), "-O1 -s");
    with_seed(seed).expect_code(0);
}

#[requires("node")]
#[test]
fn node_is_not_refused_although_it_copies_its_code() {
    let project = project(&[]);
    run(project.path(), "sim --seed 25 -- node -e console.log(1)").expect_code(0);
}

#[requires("cc")]
#[test]
fn a_loop_that_works_until_it_is_stopped_replays() {
    let source = "#include <pthread.h>\n#include <unistd.h>
static pthread_mutex_t lock; static volatile long stop, rounds;
static void *work(void *_) { while (!stop) pthread_mutex_lock(&lock), rounds++, \
        pthread_mutex_unlock(&lock); return 0; }
int main() {
    pthread_t other; pthread_create(&other, 0, work, 0); usleep(900000);
    pthread_mutex_lock(&lock), stop = 1, pthread_mutex_unlock(&lock);
    return pthread_join(other, 0) || rounds < 1000;
}";
    let project = project(&[("test.c", source)]);
    for options in ["-O1", "-O1 -s"] {
        compile(project.path(), options);
        run(project.path(), "sim --seed 1 -- ./test").expect_code(0);
        assert!(!may_not_replay(project.path()));
        run(project.path(), "sim labrys-runs/latest/test.toml")
            .expect_code(0)
            .expect_words(&["replayed: identical"]);
    }
}

#[requires("cc")]
#[test]
fn a_busy_loop_is_judged_at_full_speed() {
    for (failure, code) in [("rounds > 1000000", INVALID), ("rounds < 1000000", 0)] {
        let source = format!(
            "#include <pthread.h>\n#include <unistd.h>
static volatile long stop, rounds;
static void *work(void *_) {{ while (!stop) rounds++; return 0; }}
int main() {{ pthread_t other; pthread_create(&other, 0, work, 0); usleep(900000); stop = 1; \
             return pthread_join(other, 0) || {failure}; }}"
        );
        let project = project(&[("test.c", &source)]);
        // Without symbols, it gets no race points, whose stalls would slow it too.
        compile(project.path(), "-O1 -s");
        run(project.path(), "sim --seed 2 -- ./test")
            .expect_code(code)
            .expect_words(&["ends differently"]);
        assert!(may_not_replay(project.path()));
    }
}

#[test]
fn a_standalone_command_sees_the_build_caches_and_a_passing_seed_leaves_nothing() {
    let project = project(&[(
        "test.sh",
        "cd $XDG_CACHE_HOME/go-build && mv built changed && test -s testexpire.txt",
    )]);
    let cache = crate::services::project(&[("built", "")]);
    finish(labrys(project.path(), "sim --test-count 3 -- sh test.sh").env("GOCACHE", cache.path()))
        .expect_code(0);
    assert_eq!(names_in(cache.path()), ["built"]);
    let runs = project.path().join("labrys-runs/sh");
    assert!(names_in(&runs).iter().all(|name| !runs.join(name).is_dir()));
}

#[test]
fn some_seeds_reuse_an_inode_number_but_none_that_is_still_in_use() {
    let project = project(&[]);
    for (steps, code) in [
        ("rm a; touch b", INVALID),
        ("touch b; rm a", 0),
        ("exec 3<a; rm a; touch b", 0),
        ("ln a c; rm a; touch b", 0),
    ] {
        let script =
            format!("cd /tmp; touch a; old=$(stat -c %i a); {steps}; [ $(stat -c %i b) != $old ]");
        std::fs::write(project.path().join("test.sh"), script).unwrap();
        // Half of the seeds reuse numbers, and a series stops at its first violation.
        let seeds = if code == INVALID { 30 } else { 6 };
        run(project.path(), &format!("sim --test-count {seeds} -- sh test.sh")).expect_code(code);
    }
}

#[test]
fn tools_find_their_caches_in_the_home_directory() {
    let script = "set -ex; test -s $HOME/moved/testexpire.txt
                [ $GRADLE_USER_HOME = $HOME/.gradle ]; [ $MAVEN_OPTS = -Duser.home=$HOME ]";
    let home = project(&[]);
    let project = project(&[("test.sh", script)]);
    for directory in [".gradle", ".m2", "moved"] {
        std::fs::create_dir(home.path().join(directory)).unwrap();
    }
    let mut command = labrys(project.path(), "sim -- sh test.sh");
    finish(command.env("HOME", home.path()).env("GOCACHE", home.path().join("moved")))
        .expect_code(0);
}

fn may_not_replay(project: &std::path::Path) -> bool {
    let page = project.join("labrys-runs/latest/report/index.html");
    std::fs::read_to_string(page).unwrap().contains("may not replay")
}
