//! The contract of `docs/guide/memory.md`: no kill, rerun or pause gives a wrong result in silence.
//!
//! A program plays the kernel's part here: it raises the count in a /proc/vmstat of its own, and
//! sends SIGKILL. `cargo xtask verify real-programs` has real kills.

use tripod_testing::is_installed;

use crate::harness::{can_mount, lacks_linux};

/// `./job CODE` runs Python code that can call these functions. `work` is killed the first time.
const SETUP: &str = r#"
cat > job <<'END'
#!/usr/bin/env python3
import fcntl, os, signal, sqlite3, subprocess, sys, time
held = []
def until(condition):
    while not condition():
        time.sleep(0.005)
def seen(keeps_child=False):
    # Tripod raises the score of each process that it finds.
    with open('/proc/self/oom_score_adj', 'w') as score:
        score.write('999')
    child = subprocess.Popen('cat', stdin=subprocess.PIPE)
    until(lambda: open(f'/proc/{child.pid}/oom_score_adj').read() == '1000\n')
    # A child that ends right after its first measurement may be taken for a victim.
    held.append(child) if keeps_child else child.communicate()
def grow(mib):
    for _ in range(mib):
        held.append(b'x' * (1 << 20))
        time.sleep(0.001)
def count_a_kill():
    os.write(os.open('/proc/vmstat', os.O_RDWR), b'oom_kill 1\n')
def work():
    print('first', flush=True)
    grow(50); seen(); seen()
    if open('/proc/vmstat').read() == 'oom_kill 0\n':
        count_a_kill(); os.kill(os.getpid(), signal.SIGKILL)
    print('second')
def meet(own, other):
    open(own, 'w').close(); until(lambda: os.path.exists(other))
exec(sys.argv[1])
END
sed -i "1c#!$(python3 -c 'import sys; print(sys.executable)')" job; chmod +x job
anew() { echo 'oom_kill 0' > .vmstat; rm -rf out .tripod; }; anew
cat > alone <<'END'
mount -t tmpfs none /sys/fs/cgroup && mount --bind .vmstat /proc/vmstat && eval "$MOUNTED" && exec tripod "$@"
END
ALONE='unshare --map-root-user --mount sh alone'
# Prints the exit code and the result.
t() { timeout 100 $ALONE "$@" > /dev/null 2> err; echo $? $(cat out 2> /dev/null); cat err >&2; }
said() { grep -q -- "$1" err || echo "not said: $1"; }
WORK="$PWD/job 'work()'"
"#;

#[track_caller]
fn check(script: &str, expected: &str) {
    if lacks_linux()
        || !can_mount("mount --bind /dev/null /proc/vmstat")
        || !is_installed("python3")
    {
        return;
    }
    crate::fleet::check(None, &format!("{SETUP}\n{script}"), expected);
}

#[test]
fn a_pipeline_that_has_lost_a_program_runs_again_and_is_named_at_the_end() {
    let script = r#"
        for verb in 'map -q' parallel 'map -q --on exec:env'; do
            anew; t $verb --rerun "$WORK | cat > {}" ::: out; said '1 command ran again'
        done
        anew; echo out | t xargs --rerun sh -c "$WORK | cat > \$0"; said '1 command ran again'"#;
    check(script, &"0 first second\n".repeat(4));
}

#[test]
fn a_command_that_waits_for_its_lost_process_is_ended() {
    check(r#"t map --rerun "$WORK > {} || sleep 1000" ::: out"#, "0 first second\n");
}

#[test]
fn the_kill_of_another_program_costs_no_rerun() {
    let script = r#"t map "./job 'seen(True); count_a_kill(); seen(True); seen(True); print(1)' >> {}" ::: out
        said 'killed an unknown process'"#;
    check(script, "0 1\n");
}

#[test]
fn a_kill_elsewhere_on_a_machine_with_memory_to_spare_is_blamed_on_nobody() {
    // This process is in the root group of version 2, which has no counter of its own.
    let script = r#"
        export MOUNTED='mount --bind meminfo /proc/meminfo && for it in $(awk "/ - cgroup/ { print \$5 }" /proc/self/mountinfo); do
            for below in $(cut -d: -f3 /proc/self/cgroup); do mkdir -p $it/$below; : > $it/$below/cgroup.procs; : > $it/release_agent; done
        done'
        for available in 90000000 1000000; do
            printf 'MemTotal: 100000000 kB\nMemAvailable: %s kB\n' $available > meminfo
            anew; t map "./job 'seen(True); count_a_kill(); seen(True); seen(True)' {}" ::: a; grep -c 'killed an unknown' err
        done; :"#;
    check(script, "0\n0\n0\n1\n");
}

#[test]
fn a_killed_command_starts_again_only_if_the_user_has_asked() {
    let script = r#"
        for verb in map parallel 'map --on exec:env' 'map --retries 2 --no-rerun'; do
            anew; t $verb "$WORK >> {}" ::: out; said 'killed by the system.*--resume-failed.*--rerun'
        done
        anew; echo out | t xargs sh -c "$WORK >> \$0" | cut -d' ' -f2-; said 'killed by the system'
        anew; t map --retries 1 "$WORK >> {}" ::: out
        anew; TRIPOD_RERUN=true t map "$WORK >> {}" ::: out
        anew; TRIPOD_RERUN=true t map --no-rerun "$WORK >> {}" ::: out"#;
    let [once, twice] = ["1 first\n", "0 first first second\n"];
    check(script, &[&once.repeat(4), "first\n", twice, twice, once].concat());
}

#[test]
fn a_task_says_whether_it_is_safe_to_repeat() {
    let script = r#"
        run() { printf '[task.a]\n%s\ncommand = "%s >> out"\n' "$1" "$WORK" > tasks.toml; anew; t run $2 tasks.toml; }
        run ''; run 'rerun = true'; run 'rerun = false' --rerun; run 'no_rerun = true' '--retries 1'"#;
    check(script, "1 first\n0 first first second\n1 first\n1 first\n");
}

#[test]
fn only_resume_failed_continues_a_killed_command() {
    let script = r#"
        for verb in map 'parallel --joblog log'; do
            run() { t $verb "$@" "$WORK >> {}" ::: out; }
            anew; run; run --resume | cut -d' ' -f2-; run --resume-failed
        done"#;
    check(script, &"1 first\nfirst\n0 first first second\n".repeat(2));
}

#[test]
fn a_server_leaves_a_killed_command_to_retry() {
    let script = r#"
        export TRIPOD_URL=unix:$PWD/socket
        start $ALONE serve data --listen 127.0.0.1:0 --socket $PWD/socket 2>> log; await 'tripod ls &> /dev/null'
        t add --wait -- "$WORK >> out"; said 'tripod retry'
        tripod retry 1 >&2; t wait 1; kill $client; wait"#;
    check(script, "1 first\n0 first first second\n");
}

#[test]
fn the_holder_of_a_wanted_lock_is_not_left_paused() {
    // The older task has the room, and gives up on the lock before it would count as idle.
    let script = r#"
        both() {
            printf '[task.%s]\nmemory = "%s"\ncommand = ["./job", "%s"]\n' older 170M "$1" younger 20M "$2" > tasks.toml
            rm -f a b; t run -j 2 --mem 200M tasks.toml
        }
        open="db = sqlite3.connect('db', timeout=8, isolation_level=None)"
        ./job "$open; db.execute('create table t (a)')"
        both "$open; meet('a', 'b'); db.execute('insert into t values (1)')" \
            "$open; db.execute('begin immediate'); meet('b', 'a'); grow(90); seen()"
        both "$open; meet('a', 'b'); db.execute('insert into t values (1)')" \
            "$open; db.execute('begin'); db.execute('select * from t'); meet('b', 'a'); grow(90); seen()"
        both "meet('a', 'b'); signal.alarm(8); until(lambda: time.sleep(0.3) or not os.system('flock -n lock true'))" \
            "lock = open('lock', 'w'); fcntl.flock(lock, fcntl.LOCK_EX); meet('b', 'a'); grow(90); seen()""#;
    check(script, "0\n0\n0\n");
}

#[test]
fn a_pause_does_not_use_up_a_time_limit_of_the_command_while_there_is_room() {
    let script = r#"
        echo "import subprocess; subprocess.run(['./job', 'grow(90); seen()'], timeout=90)" > limit.py
        beside() {
            printf '[task.%s]\nmemory = "%s"\ncommand = "%s"\n' > tasks.toml \
                older 170M 'until [ -e done ]; do sleep 0.01; done' younger 20M "$1 && : > done"
            rm -f done; t run -j 2 --mem 200M tasks.toml; grep -c paused err; :
        }
        beside 'python3 limit.py'
        # Of a known limit, a pause may take a tenth.
        beside "timeout 30 ./job 'grow(90); seen()'""#;
    check(script, "0\n0\n0\n1\n");
}

#[test]
fn a_parent_that_answers_a_pause_by_stopping_itself_is_continued() {
    let script = r#"
        printf '[task.%s]\nmemory = "%s"\ncommand = "%s"\n' > tasks.toml \
            older 170M 'until [ -s pid ] && ps -o state= -p $(cat pid) | grep -q T; do sleep 0.01; done' \
            younger 20M 'script -qec ./grow /dev/null'
        printf '%s\n' '#!/bin/sh' "echo \$\$ > pid; exec ./job 'grow(90); seen()'" > grow; chmod +x grow
        t run -j 2 --mem 200M tasks.toml; said paused"#;
    if is_installed("script") {
        check(script, "0\n");
    }
}

#[test]
fn a_failure_after_a_pause_says_so() {
    let script = r#"
        printf '[task.%s]\nmemory = "%s"\ncommand = "%s"\n' > tasks.toml \
            older 170M 'until [ -s pid ] && ps -o state= -p $(cat pid) | grep -q T; do sleep 0.01; done' \
            younger 20M "echo \$\$ > pid; exec ./job 'grow(90); seen(); exit(3)'"
        t run -q -j 2 --mem 200M tasks.toml; said 'exit code 3 after a pause of .*--task-mem'"#;
    check(script, "1\n");
}

#[test]
fn time_under_ctrl_z_does_not_count_against_the_timeout() {
    let script = r#"
        mkfifo go; start tripod map -q --timeout 3s ': > began; read line < go; ./job "seen()"; echo {}' ::: done
        await '[ -e began ]'; kill -TSTP $client; later=$((SECONDS + 5)); await '((SECONDS >= later))'
        exec 9<> go; echo >&9; kill -CONT $client; wait $client"#;
    check(script, "done\n");
}

#[test]
fn in_a_container_that_dies_whole_the_large_command_fails_alone() {
    // The large command writes the container's use itself.
    let script = r#"
        export GROUP=$(awk '/ - cgroup2 / { print $5; exit }' /proc/self/mountinfo)
        [[ $GROUP == /sys/fs/cgroup* ]] || { echo 1 small; echo 0 large small; exit; }
        export MOUNTED='mkdir -p $GROUP; echo 200000000 > $GROUP/memory.max; echo 0 > $GROUP/memory.swap.max
            echo 0 | tee $GROUP/memory.swap.current > $GROUP/memory.current; echo $WHOLE > $GROUP/memory.oom.group'
        large="./job 'grow(170); seen(); os.system(\"echo 191000000 > $GROUP/memory.current\"); seen(); seen(); print(\"large\")' > out"
        WHOLE=1 t map -j 1 ::: "$large" 'echo small >> out'; said 'the container is full'
        WHOLE=0 t map -j 1 ::: "$large" 'echo small >> out'"#;
    check(script, "1 small\n0 large small\n");
}

#[test]
fn a_command_can_clean_up_whatever_ends_it() {
    let script = r#"
        job="./job 'signal.signal(signal.SIGTERM, lambda *_: (os.write(1, b\"clean\"), os._exit(0)))
open(\"began\", \"w\"); [(grow(1), time.sleep(0.01)) for _ in range(int(sys.argv[2]))]; signal.pause()'"
        t map --mem 40M "$job {} > out" ::: 60
        rm began; t map -j 2 --halt now,fail=1 ::: "$job 0 > out" 'until [ -e began ]; do sleep 0.01; done; false'
        rm began; start tripod map "$job {} > out" ::: 0; await '[ -e began ]'; kill $client; wait $client; echo $? $(< out)"#;
    check(script, "1 clean\n1 clean\n143 clean\n");
}
