//! The default number of jobs, `-j auto` and `--threads`. The simulator of the rule has larger
//! machines, and `bench/mixed` has the times.

use crate::harness::lacks_linux;

/// A Slurm allocation gives Tripod two processors, however many the machine has. `sh meet N ID`
/// ends once N commands have begun, and `sh count` notes how many commands are running.
const SETUP: &str = r#"
unset OMP_NUM_THREADS OMP_THREAD_LIMIT RAYON_NUM_THREADS RUST_TEST_THREADS GOMAXPROCS TRIPOD_THREADS
export SLURM_CPUS_ON_NODE=2
cat > meet <<'END'
mkdir -p met; : > met/$2; until set -- $1 met/*; [ $# -gt $1 ]; do sleep 0.1; done
END
cat > count <<'END'
mkdir -p at; : > at/$$; set -- at/*; echo $# >> counts
i=0; while [ $i -lt 150000 ]; do i=$((i + 1)); done; rm at/$$
END
t() { verb=$1; shift; rm -rf met counts; timeout 100 tripod $verb -q -k "$@"; }
most() { sort -n counts | tail -1; }
"#;

#[track_caller]
fn check(script: &str, expected: &str) {
    if std::thread::available_parallelism().unwrap().get() < 2 {
        return tripod_testing::skip("two processors");
    }
    if !lacks_linux() {
        crate::fleet::check(None, &format!("{SETUP}\n{script}"), expected);
    }
}

#[test]
fn by_default_commands_take_turns_once_their_threads_are_known_to_fill_the_processors() {
    // Python lets other threads run while it hashes.
    let script = r#"
        cat > wide.py <<'END'
import hashlib, threading, time
end, data = time.monotonic() + 1, bytes(1 << 24)
def spin():
    while time.monotonic() < end: hashlib.sha256(data)
for _ in range(6): threading.Thread(target=spin).start()
END
        echo 'mkdir -p at; : > at/$$; ls at | wc -l > seen-$1; python3 wide.py; rm at/$$; echo $OMP_NUM_THREADS' > wide
        t map sh wide ::: 1 2 3 4 | xargs; cat seen-3 seen-4
        tripod why 4 | grep -c 'for processors'
        echo 'sh meet $((($1 + 1) / 2 * 2)) $1; python3 wide.py' > pair
        t map -j 2 sh pair ::: 1 2 3 4 && tripod why --json | jq '.limits.processors_ms // 0'"#;
    check(script, "\n1\n1\n1\n0\n");
}

#[test]
fn by_default_processes_with_one_thread_never_make_a_command_wait() {
    let script = r#"
        t map 'sh count | sh count | sh count; : {}' ::: 1 2 3 4
        tripod why --json | jq '.limits.processors_ms // 0'"#;
    check(script, "0\n");
}

#[test]
fn commands_that_wait_make_room_for_more_up_to_the_cap() {
    let script = r#"
        mkfifo gate; exec 3<> gate
        for on in '' '--on exec:env'; do
            t map -j auto $on 'mkdir -p met; : > met/{}; read line < gate; echo {%}' ::: $(seq 20) > slots &
            until [ $(ls met 2> /dev/null | wc -l) -ge 16 ]; do sleep 0.1; done
            seq 20 >&3; wait; sort -n slots | tail -1; rm -r met
        done
        TRIPOD_JOBS=Auto t map sh meet 4 ::: $(seq 4) && echo met"#;
    check(script, "16\n16\nmet\n");
}

#[test]
fn commands_that_compute_keep_their_processors_and_may_spin_for_each_other() {
    let script = r#"
        t map -j auto sh count ::: $(seq 6); [ $(most) -le 3 ] && echo few
        tripod why --json | jq '.limits.processors_ms > 0'; tripod why 6 | grep -c 'for processors'
        t map -j auto ': > {}; until [ -e a ] && [ -e b ]; do :; done' ::: a b && echo met"#;
    check(script, "few\ntrue\n1\nmet\n");
}

#[test]
#[ignore = "slow"]
fn the_time_that_further_commands_take_does_not_count_against_a_timeout() {
    // Eight commands spin for 3 s on two processors, so each has a processor for less than 1 s.
    let script = r#"
        cat > spin <<'END'
sh meet 8 $1; end=$((${EPOCHREALTIME//[.,]/} + 3000000)); while ((${EPOCHREALTIME//[.,]/} < end)); do :; done
END
        t map -j auto --timeout 2900ms bash spin ::: $(seq 8); echo $?"#;
    check(script, "0\n");
}

#[test]
fn each_command_is_told_its_share_of_threads() {
    let script = r#"
        show() { t map "$@" | xargs; }; echo 'echo $TRIPOD_THREADS $OMP_NUM_THREADS $RAYON_NUM_THREADS' > show
        for on in '' '--on exec:env'; do
            show -j auto $on sh show ::: a; show -j auto $on sh show ::: a b c
        done
        show -j auto --mem 100M --task-mem 80M sh show ::: a b c
        show sh show ::: a 2> /dev/null; show -j 1 sh show ::: a 2> /dev/null; :"#;
    check(script, &("2\n1 1 1 1 1 1 1 1 1\n".repeat(2) + "2 2 2\n1\n2\n"));
}

#[test]
fn a_number_of_threads_that_the_user_has_set_wins() {
    let script = r#"
        SHOW=': tesseract; env | grep ^OMP_ | sort | xargs'
        two() { t map -j auto "$@" ::: a b | uniq; }
        two "$SHOW; : {}"; two "${SHOW#*;}; : {}"
        OMP_NUM_THREADS=7 two "$SHOW; : {}"
        two "export OMP_NUM_THREADS=6; $SHOW; : {}"
        echo "export OMP_NUM_THREADS=5; $SHOW" > job.sh; two sh job.sh
        echo "task.a = { command = '$SHOW', env.OMP_NUM_THREADS = 4 }" > tasks.toml; t run --threads 1 a
        mkdir .cargo; echo 'env.RUST_TEST_THREADS = "1"' > .cargo/config.toml
        two 'echo ${RUST_TEST_THREADS-none}; : {}'"#;
    let expected = [7, 6, 5, 4].map(|count| format!("OMP_NUM_THREADS={count}\n")).concat();
    let unset = "OMP_NUM_THREADS=1 OMP_THREAD_LIMIT=1\nOMP_NUM_THREADS=1\n";
    check(script, &format!("{unset}{expected}none\n"));
}

#[test]
fn stated_threads_count_against_the_processors_and_can_be_passed_on() {
    let script = r#"
        for options in '' '-j 8' '-j auto' '--on exec:env'; do
            t map --threads 2 $options sh count ::: a b c; most
        done
        t map --threads 9 echo -@ {threads} ::: a; t map --threads 1 'echo "{threads}" ${threads-none} {}' ::: a
        t map -j auto echo {threads} ::: a; printf 'threads\n7\n' | t map --threads 1 --header : echo {threads}
        cat > tasks.toml <<'END'
task.wide = { command = "sh count; echo $OMP_NUM_THREADS", threads = 2 }
task.narrow = { command = "sh count" }
task.list = { command = ["echo", "-@${TRIPOD_THREADS}"], threads = 2, after = "narrow" }
END
        t run tasks.toml; most
        echo 'task.a = { command = "echo {threads}", threads = 2 }' > tasks.toml; t run a 2>&1 | grep -c TRIPOD_THREADS"#;
    check(script, "1\n1\n1\n1\n-@ 2 a\n1 none a\n{threads} a\n7\n2\n-@2\n1\n1\n");
}

#[test]
fn a_run_that_has_left_the_processors_idle_names_auto() {
    let script = r#"
        tripod map sleep ::: 1.5 1.5 1.5 1.5 1.5 1.5 2> err; grep -c 'processors were idle; -j auto' err
        tripod why | grep -c 'all jobs were taken.*-j auto'; tripod report -o - | grep -c '"limit":"For .*-j auto'
        tripod why --json | jq -r .limited_by"#;
    check(script, "1\n1\n1\njobs\n");
}
