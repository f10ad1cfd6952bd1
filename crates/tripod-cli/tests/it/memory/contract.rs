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
    # Tripod raises the score of each process that it finds. The pipe explains the bytes that lower it.
    held.append(os.pipe())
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
# Some file systems count the first read of a file as a write.
./job 'subprocess.run("cat", input=b"")'
# A hidden file is no evidence of written files.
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

/// Like [`check`], in a tmpfs. Some file systems on disks count their own records as writes, and
/// `parallel` then refuses a rerun now and then.
#[track_caller]
fn check_in_tmpfs(script: &str, expected: &str) {
    let Ok(folder) = tempfile::tempdir_in("/dev/shm") else {
        return tripod_testing::skip("/dev/shm");
    };
    let enter = format!("cp alone job .vmstat '{0}'; cd '{0}'", folder.path().display());
    check(&format!("{enter}\n{script}"), expected);
}

#[test]
fn a_pipeline_that_has_lost_a_program_runs_again_and_is_named_at_the_end() {
    let script = r#"
        for verb in 'map -q' parallel 'map -q --on exec:env'; do
            anew; t $verb "$WORK | cat > {}" ::: out; said '1 command ran again'; said 'was writing .*/out'
        done
        anew; echo out | t xargs sh -c "$WORK | cat > \$0"; said '1 command ran again'"#;
    check_in_tmpfs(script, &"0 first second\n".repeat(4));
}

#[test]
fn a_command_that_waits_for_its_lost_process_is_ended() {
    check(r#"t map "$WORK > {} || sleep 1000" ::: out"#, "0 first second\n");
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
fn a_command_that_has_written_files_runs_again_only_where_reruns_are_expected() {
    let script = r#"
        ROWS="./job 'open(sys.argv[2], \"a\").write(\"x\"); work()' \$\$.part"
        t parallel "$ROWS" ::: a; said 'does not run again, since it had written files'
        anew; t parallel --retries 2 "$ROWS" ::: a; said 'it had written files, and it runs again'
        for on in '' '--on exec:env'; do
            anew; $ALONE map --json $on "$ROWS {}" ::: a 2> err | grep -c '"rerun_after_writes":true'
            said '(it had written files)'
        done"#;
    check(script, "1\n0\n1\n1\n");
}

#[test]
fn the_output_of_one_process_does_not_hide_the_files_of_another() {
    let script = r#"
        t map --mem 60M "seq 100000; ./job 'open(sys.argv[2], \"a\").write(40 * \"x\"); grow(200)' {}; :" ::: rows
        grep -c has_written_files .tripod/runs/1/events.jsonl"#;
    check(script, "1\n1\n");
}

#[test]
fn a_small_commit_is_not_hidden_by_the_files_that_the_database_removes() {
    let script = r#"
        ./job 'sqlite3.connect("db").executescript("pragma journal_mode = wal; create table t(x)")'; sync db
        t map --mem 60M "./job 'db = sqlite3.connect(\"db\"); db.executescript(\"insert into t values(1)\"); db.close(); grow(200)' {}" ::: a
        grep -c has_written_files .tripod/runs/1/events.jsonl"#;
    check(script, "1\n1\n");
}

#[test]
fn rows_are_seen_although_another_process_has_just_written_to_their_page() {
    let script = r#"echo head > rows
        t map --mem 60M "echo row >> {}; ./job 'grow(200)'; :" ::: rows
        grep -q '"has_written_files":true' .tripod/runs/1/events.jsonl && echo seen"#;
    check(script, "1\nseen\n");
}

#[test]
fn writes_that_send_no_page_to_a_disk_are_seen_in_the_files_that_the_command_names() {
    let script = r#"
        for writes in 'date >> rows' 'echo $(date) >> rows' 'now=$(date)'; do
            anew; echo head > rows; touch -d @0 rows
            t map --mem 60M "$writes; ./job 'grow(200)' {}; :" ::: a | cut -c1
            grep -c has_written_files .tripod/runs/1/events.jsonl
        done; :"#;
    check_in_tmpfs(script, &("1\n1\n".repeat(2) + "1\n0\n"));
}

#[test]
fn parallel_sees_a_row_that_sends_no_page_to_a_disk_beside_the_output() {
    let script = r#"
        for row in 'open("ro" + "ws", "a").write("x")' 'None'; do
            die='open("/proc/vmstat").read() == "oom_kill 0\n" and (count_a_kill(), os.kill(os.getpid(), 9))'
            anew; t parallel "exec ./job '$row; print(1, flush=True); grow(200); $die'" ::: a
        done"#;
    check_in_tmpfs(script, "1\n0\n");
}

#[test]
fn the_pipe_of_an_ended_child_does_not_hide_a_row_in_a_file_of_unknown_name() {
    let script = r#"
        for row in 'open("ro" + "ws", "a").write("x")' 'None'; do
            anew; t parallel "./job 'subprocess.run(\"cat\", input=99 * b\"x\", capture_output=True); $row; work()'" ::: a
        done
        anew; t parallel "seq 9 | split -l 3 - part.; ./job 'work()'" ::: a"#;
    check_in_tmpfs(script, "1\n0\n1\n");
}

#[test]
fn a_rerun_shows_whether_the_bytes_of_a_killed_attempt_went_to_a_file_or_to_a_pipe() {
    let script = r#"
        ROW='open("ro" + "ws", "a").write(40 * "x")'
        job() { echo "./job 'held.append(os.pipe()); $1; work()' {}"; }
        afresh() { anew; echo head > rows; }
        afresh; t parallel "$(job "$ROW")" ::: a; said 'written them twice\|it had written files'
        for on in '' '--on exec:env'; do
            afresh; $ALONE map --json $on "$(job "$ROW")" ::: a 2> err | grep -c '"rerun_after_writes":true'
        done"#;
    check(script, "1\n1\n1\n");
    let harmless = r#"afresh; t parallel "$(job 'subprocess.run("cat", input=99 * b"x", capture_output=True)')" ::: a"#;
    check_in_tmpfs(&format!("{script}\n{harmless}"), "1\n1\n1\n0\n");
}

#[test]
fn under_parallel_a_rerun_does_not_leave_a_second_part_in_silence() {
    let script = r#"
        part='sys.stdout = open(f"{10**9 + os.getpid()}.part", "w"); work()'
        t parallel "./job '$part'" ::: a; said 'the rerun wrote a second file'
        anew; t parallel --retries 2 "./job '$part'" ::: a
        anew; t parallel "./job '$part; os.rename(sys.stdout.name, \"out\")'" ::: a"#;
    check_in_tmpfs(script, "1\n0\n0 first second\n");
}

#[test]
fn a_command_that_writes_and_then_grows_speaks_for_its_template() {
    let script = r#"cat > rows.py <<'END'
held.append(os.pipe())
is_first = sys.argv[2] == 'first'
open('ro' + 'ws', 'a').write(40 * 'x')
grow(30 if is_first else 200); seen(); seen()
END
        t map -j1 --mem 60M "./job 'exec(open(\"rows.py\").read())' {}" ::: first second | cut -c1
        grep -c has_written_files .tripod/runs/1/events.jsonl"#;
    check(script, "1\n1\n");
}

#[test]
fn temporary_files_and_output_do_not_count_as_written_files() {
    let script = r#"
        for writes in 'open("temp", "w").write(100000 * "x"); os.remove("temp")' 'print(100000 * "x")' \
            'kept = open("temp", "w+"); os.remove("temp"); kept.write(100000 * "x"); kept.seek(0)' \
            'kept = open("filled", "w"); kept.write(100000 * "x"); kept.flush()'; do
            anew; t map --mem 60M "./job '$writes; sys.stdout.flush(); grow(200)' {}" ::: a
            grep -c has_written_files .tripod/runs/1/events.jsonl
        done; :"#;
    check(script, &"1\n0\n".repeat(4));
}

#[test]
fn a_task_that_may_have_written_twice_says_so_whenever_it_is_skipped() {
    let script = r#"
        cat > tasks.toml <<'END'
task.rows = { command = """./job 'open("out", "a").write(40 * "x"); work()'""", inputs = [], outputs = ["out"] }
END
        notices() { t run rows "$@" | cut -c1; grep -c 'had written files' err; }
        notices; notices; notices; rm out; notices; notices; :"#;
    check(script, "0\n2\n0\n1\n0\n1\n0\n0\n0\n0\n");
}

#[test]
fn a_rerun_that_skips_its_work_fails_until_the_file_is_removed() {
    let script = r#"
        for verb in 'map --retries 1' 'parallel --joblog log' 'map --on exec:env'; do
            run() { t $verb "$@" "[ -e {} ] || $WORK > {}" ::: out; }
            anew; run; said "left $PWD/out incomplete"; run --resume; rm out; run --resume
        done; ls log*"#;
    check_in_tmpfs(script, &("1 first\n1 first\n0 first second\n".repeat(3) + "log\n"));
}

#[test]
fn a_program_that_refuses_its_partial_file_is_resumed_too() {
    let script = r#"run() { t map "$@" "set -C; $WORK > {}" ::: out; }
        run; said "left $PWD/out incomplete"; rm out; run --resume"#;
    check(script, "1 first\n0 first second\n");
}

#[test]
fn appended_output_is_never_doubled() {
    let script = r#"run() { t map "$@" "$WORK >> {}" ::: out; }
        run; said "appended to $PWD/out"; run --resume-failed; rm out; run --resume"#;
    check(script, "1 first\n1 first\n0 first second\n");
}

#[test]
fn tee_appends_standard_output_too() {
    let script =
        r#"t map "$WORK | tee -a {}" ::: out; anew; t map "$WORK 2>&1 | tee -a {}" ::: out"#;
    check(script, "1 first\n0 first first second\n");
}

#[test]
fn other_work_of_the_same_program_does_not_hide_a_skipped_file() {
    let script = r#"t map "for name in {} other; do [ -e \$name ] || $WORK \$name > \$name || exit; done" ::: out"#;
    check(script, "1 first\n");
}

#[test]
fn harmless_reruns_succeed() {
    let script = r#"
        t map "$WORK >> {} 2>&1" ::: out
        anew; t map "new=\$(mktemp -p .); $WORK > \$new && mv \$new {}" ::: out
        anew; t map "./job 'sys.stdout = sys.stderr; work(); os.write(1, b\"all\")' >> {}" ::: out
        anew; t map --on exec:env --return {} "$WORK >> {}" ::: out"#;
    check(script, "0 first first second\n0 first second\n0 all\n0 first second\n");
}

#[test]
fn no_rerun_forbids_a_second_start() {
    let script = r#"
        for verb in 'map --retries 2' parallel 'map --on exec:env'; do
            anew; t $verb --no-rerun "$WORK > {}" ::: out; said 'out may be incomplete'
        done
        printf '[task.a]\nno_rerun = true\ncommand = "%s > out"\n' "$WORK" > tasks.toml; anew; t run tasks.toml
        anew; t map --no-rerun --on exec:env --on exec:env 'echo once >> {}; kill -9 $PPID; sleep 1000' ::: out
        said 'must not run twice'"#;
    check(script, &("1 first\n".repeat(4) + "1 once\n"));
}

#[test]
fn a_server_judges_retries_and_remembers_across_a_restart() {
    let script = r#"
        export TRIPOD_URL=unix:$PWD/socket
        serve() { start $ALONE serve data --listen 127.0.0.1:0 --socket $PWD/socket 2>> log; await 'tripod ls &> /dev/null'; }
        serve; t add --rerun --wait -- "[ -e out ] || $WORK > out"; said "left $PWD/out incomplete"
        tripod add --no-rerun -- 'echo >> starts; sleep 1000' > /dev/null; await '[ -s starts ]'
        kill -9 $(pgrep -P $client); wait $client; serve
        tripod retry 1 >&2; t wait 1; rm out; tripod retry 1 >&2; t wait 1
        rm out; t wait 2; said 'was lost while it ran'; wc -l < starts; kill $client; wait
        anew; serve; t add --rerun --wait -- "$WORK > out"; said 'task 3 ran again'; kill $client; wait"#;
    check(script, "1 first\n1 first\n0 first second\n1\n1\n0 first second\n");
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
fn a_failure_after_a_pause_says_so() {
    let script = r#"
        printf '[task.%s]\nmemory = "%s"\ncommand = "%s"\n' > tasks.toml \
            older 170M 'until tripod why younger | grep -q paused; do sleep 0.01; done' younger 20M "./job 'grow(90); seen(); exit(3)'"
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
