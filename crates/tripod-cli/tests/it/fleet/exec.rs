//! What does not depend on the engine. `env` is the carrier, so the workers are on this machine.

use tripod_testing::is_installed;

use super::CHAOS;

#[track_caller]
fn check(script: &str, expected: &str) {
    let setup = r#"ON='--on exec:env --on exec:env'
        # A carrier to a machine with a name, on which `$1` has happened.
        machine() { printf '#!/bin/sh\nexport WHERE=%s\n%s\nexec "$@"\n' $1 "$2" > $1; chmod +x $1; }"#;
    super::check(None, &format!("{setup}\n{script}"), expected);
}

#[test]
fn the_options_of_map_do_there_what_they_do_here() {
    let script = r#"
        twice() { rm -f tried*; (eval "tripod map -q $1"; echo $?) > here 2> /dev/null; rm -f tried*
            (eval "tripod map -q $ON $1"; echo $?) > there 2> said; cmp here there || { echo "$1"; cat there said; }; }
        greet() { echo hello "$1"; }; mkdir a b; seq 300000 > lines
        twice "-k --tag 'echo {}; exit {}' ::: 0 1 0 3"
        twice "-k --retries 2 'echo >> tried{}; [ \$(wc -l < tried{}) = 3 ] && echo {}' ::: a b"
        twice "-k --timeout 0.3s 'echo {}; sleep {}' ::: 0 1000"
        twice "-k --pipe --block 300K md5sum < lines"
        twice "-k --wd {} pwd -P ::: a b missing"
        twice "-k -n 3 --nice 5 'nice; echo {}' ::: 1 2 3 4"
        twice "--line-buffer 'seq 100000; : {}' ::: 1"
        twice "--halt now,fail=1 -j 2 'sleep {}; false' ::: 0 1000"
        twice "--results out 'echo {}' ::: x; cat out/1/x/stdout"
        twice "-k missing-program ::: 1 2 3 4 5 6 7"
        twice "-k --delay 0.1 echo ::: 1 2 3"
        export -f greet LC_ALL=C TZ=UTC-3; twice "-k 'greet {}; date +%z' ::: you""#;
    check(script, "");
}

#[test]
fn a_job_slot_can_name_the_directory_the_tag_and_the_results() {
    let script = r#"
        meet='touch ../{}; until [ -e ../a -a -e ../b ]; do sleep 0.05; done; echo ${PWD##*/} {%}'
        for how in '-j 2' '-j 2 --line-buffer' "-j 1 $ON" "-j 1 --line-buffer $ON"; do
            rm -rf work/[ab] out; tripod map -q $how --wd 'work/{%}' --tagstring 'slot {%}' "$meet" ::: a b | sort | xargs
        done
        for how in '-j 2' "-j 1 $ON"; do
            rm -rf work/[ab] out; tripod map -q $how --wd 'work/{%}' --results 'out/{%}/{}' "$meet" ::: a b; cat out/{1,2}/? | xargs
        done"#;
    check(script, &("slot 1 1 1 slot 2 2 2\n".repeat(4) + &"1 1 2 2\n".repeat(2)));
}

#[test]
fn a_relative_directory_waits_for_a_file_system_that_lags() {
    let script = r#"
        cd -P .; mkdir -m 700 a .tripod elsewhere elsewhere/a
        machine late 'marker=$(ls .tripod/.tripod-shared-*); mv $marker held; (sleep 2; mv held $marker) < /dev/null > /dev/null 2>&1 & cd elsewhere'
        machine apart 'rm .tripod/.tripod-shared-*; cd elsewhere'
        for name in late apart; do tripod map -q --on exec:./$name --wd a 'pwd -P; : {}' ::: 1 2>&1 | sed "s|$PWD|here|g; s|.*: it|it|"; done"#;
    check(
        script,
        "here/a\nit does not share the directory here, so --wd begins in here/elsewhere\nhere/elsewhere/a\n",
    );
}

#[test]
fn pwd_names_the_directory_of_a_command_without_a_shell() {
    let script = r#"
        cd -P .; mkdir a; machine far 'cd /'
        for how in '--wd a' '--on exec:./far' '--on exec:./far --wd a'; do
            tripod map -q $how printenv ::: PWD | sed "s|^$PWD|here|"
        done"#;
    check(script, "here/a\nhere\nhere/a\n");
}

#[test]
fn jobs_memory_and_resources_hold_for_each_worker_and_needs_are_learned() {
    let script = r#"
        mkdir $XDG_CONFIG_HOME/tripod; printf '[share.resources]\ngpu = ["x"]' > $XDG_CONFIG_HOME/tripod/config.toml
        tripod map --on exec:env -q --use gpu 'echo $TRIPOD_USING_GPU {%}' ::: 1
        tripod map --on exec:env --json -j 3 --mem 200M $HOG {} 0.3 ::: 120 120 120 250 |
            jq -c 'if .type == "summary" then [.succeeded, .jobs, .workers, .memory_budget_bytes / 1048576] else select(.reason).reason end' |
            sed 's/used [0-9.]* MiB//'
        tripod map --on exec:env --mem 200M --task-mem 1G true ::: 1 2>&1 | head -n 1 | grep -o 'largest budget.*MiB'
        tripod why --run 2 | grep -c Learned"#;
    let too_large =
        r#"" running alone, more than the whole budget of 200 MiB; it needs a larger worker""#;
    check(
        script,
        &format!("x 1\n{too_large}\n[3,3,1,200]\nlargest budget of a worker, 200 MiB\n0\n"),
    );
}

#[test]
fn files_travel_and_get_their_names_only_after_a_success() {
    let script = r#"
        mkdir -p in/tree/empty scratch; export TMPDIR=$PWD/scratch; head -c 3000000 /dev/urandom > in/a.wav; : > 'in/b c.wav'
        printf '#!/bin/sh\ncp "$1" "$2"' > tool; chmod +x tool; echo leaf > in/tree/leaf
        tripod map -q $ON --send {} --send-all tool --return out/{/.}.opus ./tool {} out/{/.}.opus ::: in/*.wav
        cmp in/a.wav out/a.opus; ls out
        tripod map -q $ON --send $PWD/in/./{} --return copy 'cp -r {} copy; ls' ::: tree; find copy | sort
        try() { tripod map -q $ON "$@" 2>&1 | grep -oE 'exit code 1|cannot (send|return) [a-z]+|not below'; }
        try --return {} 'echo > {}; false' ::: failed; try --return {} true ::: absent; try --send {} true ::: absent
        try --return {} true ::: ../up; try --send {} true ::: /etc/hosts; ls -A scratch; ls failed 2> /dev/null"#;
    let problems = "exit code 1\ncannot return absent\ncannot send absent\nnot below\nnot below\n";
    check(
        script,
        &format!("a.opus\nb c.opus\ncopy\ntree\ncopy\ncopy/empty\ncopy/leaf\n{problems}"),
    );
}

#[test]
fn each_argument_of_a_command_has_its_own_files() {
    let script = r#"
        for way in '-n 2' -X; do echo in | tee a b c > /dev/null; rm -rf out
            tripod map -q --on exec:env -j 1 $way --send {} --return out/{}.o 'for it in {}; do mv $it out/$it.o; echo junk > $it; done' ::: a b c
            echo $(cat a b c) out/*; done"#;
    check(script, &"in in in out/a.o out/b.o out/c.o\n".repeat(2));
}

#[test]
fn a_file_that_a_command_has_not_changed_replaces_none() {
    let script = r#"
        for how in '--send d --return d' '--send-all d --return d' '--send . --return .'; do mkdir -p d; echo old | tee d/1 d/2 d/3 > /dev/null
            tripod map -q --on exec:env -j 1 $how "echo edited > $PWD/d/3; rm d/{}; echo new > d/{}; ls -A | grep tripod; :" ::: 1 2; echo $(cat d/*)
        done; tripod why --json | jq -r .state
        tripod map -q $ON --send d/./3 --return 3 --return private 'mkdir -m 700 private; : {}' ::: 1; cat 3; stat -c %a private"#;
    check(script, &format!("{}ended\nedited\n700\n", "new new edited\n".repeat(3)));
}

#[test]
fn names_that_would_mean_another_file_are_refused_and_a_private_file_stays_so() {
    let script = r#"
        mkdir a b; echo a > a/f; echo b > b/f; try() { tripod map -q --on exec:env -j 1 "$@" 2>&1 | grep -oE 'same name as a|has that name|use \{#\}|^a$'; }
        try -X --send {} cat {/} ::: a/./f b/./f; try --send {} --send-all b/./f cat {/} ::: a/./f; try --send 'a{%}/f' true ::: 1
        try --send {} --send ./{} --send-all a/f cat ::: a/f
        chmod 600 a/f; try --return {} 'echo new > {}' ::: a/f; stat -c %a a/f"#;
    check(script, "same name as a\nhas that name\nuse {#}\na\n600\n");
}

#[test]
fn a_sent_file_hides_none_within_a_sent_directory() {
    let script = r#"
        mkdir -p d other/d; echo d | tee d/f other/d/g > /dev/null; echo other > other/d/f
        try() { tripod map -q --on exec:env --send-all $1 --send $2 'cat d/{}' ::: $3 2>&1 | grep -oE 'has that name|^d$'; }
        try d other/./d/f f; try other/./d/f d f; try . other/./d/f f; try d other/./d/g g; try d ./d/f f"#;
    check(script, &format!("{}d\nd\n", "has that name\n".repeat(3)));
}

#[test]
fn a_command_that_kills_its_worker_fails_no_other() {
    let script = r#"
        tripod map -q --json --rerun -j 2 --silence 1s --on exec:env 'sleep 0.3; [ {} = 2 ] || kill -9 $PPID; sleep 2' ::: 1 2 |
            jq -r 'select(.number) | "\(.number) \(.outcome == "succeeded")"' | sort"#;
    check(script, "1 false\n2 true\n");
}

#[test]
fn a_command_that_exits_with_0_when_its_whole_job_is_ended_has_not_succeeded() {
    // The supervisor is stopped, so that the command surely ends before the run or the worker hears
    // of the signal. The command spins, to end as soon after the signal as it can.
    let script = r#"
        command='[ -e began ] && exec echo whole; : > began; read _ _ _ supervisor _ < /proc/$PPID/stat
            kill -STOP $supervisor; kill $supervisor $PPID; while grep -q "^ShdPnd.*4000" /proc/$PPID/status; do :; done
            echo part {}; echo $$ $supervisor > both'
        run() {
            rm -f began both; start tripod map -qk --resume "$@" "$command" ::: 1 > out 2> /dev/null
            await '[ -s both ]'; read pid supervisor < both; while [ -e /proc/$pid ]; do sleep 0.01; done; kill -CONT $supervisor; wait $client
        }
        run --rerun --on exec:env; echo $? $(< out); rm -r .tripod
        run; echo $?; tripod map -qk --resume "$command" ::: 1"#;
    check(script, "0 whole\n143\nwhole\n");
}

#[test]
fn a_command_is_told_its_own_number_and_attempt() {
    let script = r#"tripod map -qu -j 1 --retries 1 --on exec:env 'echo {} ${TRIPOD_TASK#*-}; exit 3' ::: a b 2> /dev/null | sort"#;
    check(script, "a 1-1\na 1-2\nb 2-1\nb 2-2\n");
}

#[test]
fn failures_that_run_again_elsewhere_are_named_also_if_they_fail_there() {
    let script = r#"
        machine one; machine two
        # One worker holds a command until the other has failed five, and then bears witness.
        command='case {} in good) until [ $(cat ran 2> /dev/null | wc -l) -ge 5 ]; do sleep 0.05; done;; *) echo {} >> ran; exit 1;; esac'
        tripod map --rerun -j 1 --on exec:./one --on exec:./two "$command" ::: good 1 2 3 4 5 6 7 8 2> said
        echo $(($(sort ran | uniq -d | wc -l) > 0)) $(grep -c 'run a second time elsewhere, where they fail too' said | sed 's/2/1/')"#;
    check(script, "1 1\n");
}

#[test]
fn a_signal_stops_the_return_of_a_file() {
    let script = r#"
        for signal in TERM KILL; do
            start tripod map -q --on exec:env --return huge 'truncate -s 8G huge; : {}' ::: 1 2> said
            await '[ "$(find . -name ".tripod-*" -size +100k)" ]'; kill -$signal $client; wait $client 2> said
            await '[ -z "$(own "^tripod map"; workers)" ]'; count huge
        done"#;
    check(script, "0\n0\n");
}

#[test]
fn commands_that_run_at_once_on_different_workers_have_different_slots() {
    let script = r#"
        tripod map -q -j 2 $ON ': > began{}; until [ $(ls began* | wc -l) = 4 ]; do sleep 0.05; done; echo {%}' ::: a b c d | sort"#;
    check(script, "1\n2\n3\n4\n");
}

#[test]
fn no_partial_file_has_its_name_when_a_worker_dies_while_it_returns_files() {
    let script = r#"
        # The first carrier passes 200 KB on, and then stalls.
        machine slow '[ -e cut ] || { : > cut; "$@" | { stdbuf -o0 head -c 200000; exec sleep 1000; }; exit; }'
        start tripod map -q --rerun --on exec:./slow --silence 2s --return small --return large ': > small; head -c 9000000 /dev/zero > large; : {}' ::: 1
        await '[ "$(find . -name ".tripod-*" -size +100k)" ]'; kill -9 $(workers); count 'small large'
        wait $client; wc -c < large"#;
    check(script, "0\n9000000\n");
}

#[test]
fn kills_at_random_lose_nothing_and_double_nothing() {
    check(&format!("CARRIER='^[^ ]*tripod worker'\n{CHAOS}"), "");
}

#[test]
fn the_first_interrupt_lets_commands_finish_and_the_second_kills_all() {
    let script = r#"
        mkfifo go; start tripod map --on exec:env -j 1 ': > began; cat go; echo {}' ::: 1 2 3 2> said
        await '[ -e began ] && grep -qs started .tripod/runs/1/events.jsonl'; kill -INT $client; await 'grep -q interrupted said'; : > go; wait $client; echo $?
        start tripod map $ON 'trap "" TERM; setsid sleep 1000 & : > began{}; wait' ::: 1 2 2> said
        await '[ $(count "began?") = 2 ]'; kill -INT $client; await 'grep -q interrupted said'; kill -INT $client; wait $client
        echo $?; own '^sleep 1000'; workers"#;
    check(script, "1\n130\n130\n");
}

#[test]
fn a_pause_on_a_worker_is_logged() {
    let script = r#"
        mkfifo go; start tripod map -q --on exec:env -j 2 --mem 200M --task-mem 90M ::: 'read line < go' "$HOG 130 0.3 > /dev/null"
        await 'grep -qs memory_pause .tripod/runs/1/events.jsonl'; echo > go; wait $client
        jq -c 'select(.type == "memory_pause") | [.number, .paused_for]' .tripod/runs/1/events.jsonl | head -n 1"#;
    check(script, "[2,\"budget\"]\n");
}

#[test]
fn commands_are_paused_with_the_client_for_longer_than_the_lease() {
    let script = r#"
        mkfifo go; start tripod map -q --on exec:env --silence 1s 'echo $$ >> pid; read line < go; echo {}' ::: once
        await '[ -s pid ]'; kill -TSTP $client; await 'ps -o stat= -p $(< pid) | grep -q T'
        sleep 2; kill -CONT $client; echo > go; wait $client; wc -l < pid"#;
    check(script, "once\n1\n");
}

#[test]
fn a_slow_reader_holds_commands_back_and_ends_no_lease() {
    let script = r#"
        tripod map -q -u --on exec:env --silence 2s 'echo >> began; head -c {} /dev/zero; : > done' ::: 60000000 |
            { await '[ -e began ]'; sleep 3; count done; wc -c; }; wc -l < began"#;
    check(script, "0\n60000000\n1\n");
}

#[test]
fn a_machine_that_fails_everything_or_never_comes_is_named_and_fails_no_command() {
    let script = r#"
        mkdir bin; ln -s /bin/true bin/tool; machine good 'PATH=$PWD/bin:$PATH'; machine bad; machine gone 'echo no route >&2; exit 1'
        run() { PATH=$PATH:$1 tripod map --rerun -j 2 --on 'exec:env PATH=/usr/bin:/bin ./good' --on 'exec:env PATH=/usr/bin:/bin ./bad' --on exec:./gone "${@:2}" ::: $(seq 60) 2>&1 |
            grep -oE '60 succeeded|\((exit code [0-9]+|cannot start tool).*and succeed elsewhere|exec:./gone: no route' | sed 's/:.*)/)/' | sort; }
        run . 'sleep 0.05; [ $WHERE = good ] && : {}'; run . 'sleep 0.05; tool {}'
        tripod why | grep -o 'gone: never came.*'
        tripod map --on exec:./gone true ::: 1 2>&1 | tail -n 1; echo ${PIPESTATUS[0]}"#;
    let named = |code| {
        format!("(exit code {code}) and succeed elsewhere\n60 succeeded\nexec:./gone: no route\n")
    };
    let hopeless =
        "tripod: stopped: there is no worker, and none can come (exec:./gone: no route)\n1\n";
    check(script, &format!("{}{}gone: never came (no route)\n{hopeless}", named(1), named(127)));
}

#[test]
fn why_the_report_and_the_live_page_show_machines() {
    if !is_installed("curl") {
        return;
    }
    let script = r#"
        mkfifo go; start tripod map --on ssh://3/: --metrics-addr 127.0.0.1:0 'cat go; : {}' ::: 1 2> said
        await 'grep -qs started .tripod/runs/1/events.jsonl && grep -q token= said'; address=$(grep -o 'http.*#token=.*' said)
        status() { curl -s -H "X-Tripod-Token: ${address#*=}" ${address%#*}v1/run; }; await 'status | grep -q ":: 1"'
        status | jq -c '[(.machines[] | .name, .state, .running, .jobs), .workload.running[].label]'
        curl -s ${address%#*}v1/run | jq -c '[.machines[].name]'; : > go; wait $client
        tripod why --json | jq -c '[.jobs, (.machines[] | .name, .succeeded)]'; tripod why 1 | grep -o 'It ran on :'
        tripod report -o page.html > /dev/null 2>&1; grep -o '"machines":\[{"name":":"' page.html
        tripod map --resume --json 'cat go; : {}' ::: 1 | jq -r 'select(.number).worker'"#;
    check(
        script,
        "[\":\",\"working\",1,3,\":: 1\"]\n[\"\"]\n[3,\":\",1]\nIt ran on :\n\"machines\":[{\"name\":\":\"\n:\n",
    );
}

#[test]
fn no_setting_sends_work_elsewhere() {
    let script = r#"
        echo 'on = "exec:touch sent;"' > tripod.toml; tripod map true ::: 1 2>&1 | grep -o 'unknown setting `on`'; rm tripod.toml
        TRIPOD_ON='exec:touch sent;' tripod map -q true ::: 1; count sent"#;
    check(script, "unknown setting `on`\n0\n");
}

#[test]
fn two_returned_files_with_one_name_are_an_error() {
    let script = r#"
        try() { tripod map -q --on exec:env -j 1 "$@" 2> said; echo $? $(grep -oE '#1 has returned|same name' said); }
        try --return own{} --return ./own{} 'echo {} > own{}' ::: 1 2
        try --return all 'echo {} > all' ::: 1 2; try --return '{}/./f' 'echo {} > {}/f' ::: a b; cat all f
        try --return a/./g --return b/./g 'echo {} | tee a/g > b/g' ::: 1; count g"#;
    check(script, "0\n1 #1 has returned\n1 #1 has returned\n1\na\n1 same name\n0\n");
}

#[test]
fn a_short_run_counts_its_worker_and_files_in_the_shared_directory_follow_the_umask() {
    let script = r#"machine open 'umask 022'; umask 077
        tripod map --on exec:./open touch ::: file 2>&1 | grep -o '. worker'; stat -c %a file"#;
    check(script, "1 worker\n600\n");
}

#[test]
fn the_tasks_of_a_job_array_resume_their_own_runs_or_say_that_they_do_not() {
    let script = r#"
        for task in 1 2 1 2; do SLURM_ARRAY_TASK_ID=$task tripod map -q --resume 'echo {}$SLURM_ARRAY_TASK_ID | tee -a ran' ::: x; done | xargs
        sed -i 's/,"array_task":2//' .tripod/runs/2/events.jsonl
        SLURM_ARRAY_TASK_ID=2 tripod map -q --resume 'echo {}$SLURM_ARRAY_TASK_ID | tee -a ran' ::: x 2>&1 | grep -c 'run of another job'
        xargs < ran; rm -r .tripod
        for task in 1 2 1; do SLURM_ARRAY_TASK_ID=$task tripod map -q --resume echo ::: x 2>&1 | grep -c 'run of another job'; done | xargs"#;
    check(script, "x1 x2 x1 x2\n1\nx1 x2\n0 1 0\n");
}

#[test]
fn no_file_is_replaced_if_a_directory_is_in_the_way_of_another() {
    let script = r#"echo old > file; mkdir taken
        tripod map -q --on exec:env --return file --return taken 'echo new | tee {} > taken' ::: file; echo $? $(cat file)"#;
    check(script, "1 old\n");
}

#[test]
fn wildcards_return_what_they_match_and_a_failed_command_leaves_its_files_apart() {
    let script = r#"
        echo sent > p-0.png; echo good > b.log
        tripod map -q --on exec:env --send p-0.png --return '{}-*.png' --return 'd*/?' 'mkdir d{#}; touch {}-1.png {}-2.png d{#}/x d{#}/xy' ::: p 'q[1]' 2> /dev/null
        LC_ALL=C ls -d *.png d*/* | xargs
        tripod map -q --on exec:env --return '*.none' true ::: 1 2>&1 | grep -o 'cannot return \*.none'
        tripod map -qk --on exec:env --timeout 2s --return {}.log --return {}.out 'echo part > {}.log; case {} in b) exit 3;; c) sleep 1000;; esac' ::: a b c 2> said
        tripod map -q --on exec:env --retries 1 --return {}.log 'echo other > {}.log; [ ${TRIPOD_TASK##*-} = 2 ]' ::: z 2> /dev/null
        { grep -o '#2 has left.*' said; grep -r '' .tripod/failed *.log; } | sed -E 's|failed/[0-9a-f]{10}|failed|' | sort"#;
    let expected = "d1/x d2/x p-0.png p-1.png p-2.png q[1]-1.png q[1]-2.png\ncannot return *.none\n#2 has left 1 file, now in .tripod/failed/2\n\
        .tripod/failed/1/a.log:part\n.tripod/failed/2/b.log:part\n.tripod/failed/3/c.log:part\nb.log:good\nz.log:other\n";
    check(&format!("export LC_ALL=C{script}"), expected);
}

#[test]
fn the_files_of_a_killed_worker_are_removed_by_the_next_and_those_of_a_living_one_stay() {
    let script = r#"
        mkdir scratch; run="tripod map -q --on exec:env --worker-tmp scratch --return out"; mkfifo go
        start $run "echo \$\$ > $PWD/began; exec sleep 1000; : {}" ::: 1 2> /dev/null; await '[ -s began ]'
        all="$(workers) $client $(pgrep -P $client) $(< began)"; kill -STOP $all; kill -9 $all; wait $client 2> /dev/null; await '[ -z "$(workers)" ]'; killed=$(ls scratch)
        start $run ": > out; cat $PWD/go; : {}" ::: 1; await '[ "$(find scratch -name out)" ]'; ls scratch | grep -cF "${killed:-none}"
        $run ': > out; : {}' ::: 1; count scratch; : > go; wait $client; echo $? $(count scratch)
        tripod map --on exec:env --worker-tmp /dev/null/x true ::: 1 2>&1 | grep -m 1 -o 'choose a directory with --worker-tmp'"#;
    check(script, "0\n1\n0 0\nchoose a directory with --worker-tmp\n");
}

#[test]
fn a_killed_client_ends_the_commands_at_once_although_a_worker_outlives_a_lost_connection() {
    let script = r#"
        start tripod map -q --on exec:env --silence 1h ': > began; sleep 1000; : {}' ::: 1; await '[ -e began ]'
        both="$client $(pgrep -P $client)"; kill -STOP $both; kill -9 $both; wait $client 2> /dev/null"#;
    check(script, "");
}

#[test]
fn a_worker_that_cannot_attach_again_is_used_as_before() {
    let script = r#"
        machine old "sed -u 's/\"attaches_again\":true/\"attaches_later\":true/' | \"\$@\"; exit"
        tripod map -q --rerun --on exec:./old '[ -e began ] || { : > began; pkill -g $(ps -o pgid= -p $PPID) -x sed; sleep 1000; }; echo {}' ::: again 2> /dev/null"#;
    check(script, "again\n");
}

#[test]
fn no_command_goes_beyond_the_budget_of_an_allocation() {
    let script = r#"export SLURM_CPUS_ON_NODE=2 SLURM_MEM_PER_NODE=125
        for on in '' '--on exec:env'; do tripod map -q $on $HOG {} 1 ::: 200 2>&1 | grep -c 'more than the whole budget of 100 MiB'; done"#;
    check(script, "1\n1\n");
}

#[test]
fn a_variable_that_a_worker_would_lack_runs_nothing() {
    let script = r#"
        export SUB=here OWN=here; machine far 'unset SUB; OWN=there'; printf '#!/bin/sh\necho data/$SUB' > job; chmod +x job
        try() { tripod map -q --on exec:./far "$@" 2> said; echo $? $(grep -om 1 'uses $SUB.*pass --env SUB' said); }
        try 'echo data/$SUB/{}' ::: 1; try ./job ::: 1; try ::: 'echo data/$SUB'
        try --env SUB ./job ::: 1; try 'SUB={}; echo $SUB $OWN' ::: set"#;
    let refused = "1 uses $SUB, which the worker lacks; pass --env SUB\n".repeat(3);
    check(script, &format!("{refused}data/here\n0\nset there\n0\n"));
}

#[test]
fn a_lost_worker_fails_the_command_that_runs_and_none_that_was_sent_ahead() {
    let script = r#"
        for victim in '-KILL $PPID' '-TERM $(ps -o ppid= -p $PPID)'; do cd $(mktemp -dp .)
            command="echo {} >> starts; [ {} != 40 ] || [ -e killed ] || { : > killed; kill $victim; sleep 1000; }"
            run() { seq 60 | tripod map -q -j 1 --on exec:env "$@" "$command" 2> said; }
            run --resume; echo $? $(grep -c 'went away.*--resume-failed.*--rerun' said) $(sort -u starts | wc -l) $(wc -l < starts)
            run --resume-failed; echo $? $(sort starts | uniq -d)
        done"#;
    check(script, &"1 1 60 60\n0 40\n".repeat(2));
}

#[test]
fn a_machine_that_fails_everything_is_avoided_and_no_command_starts_twice() {
    let script = r#"
        machine good; machine bad
        command='echo {} >> starts; [ $WHERE = good ] || { : > failed{}; exit 1; }; until [ $(ls | grep -c ^failed) -ge 5 ]; do sleep 0.05; done'
        seq 30 | tripod map -j 1 --on exec:./good --on exec:./bad "$command" 2> said
        echo $? $(wc -l < starts) $(($(count 'failed*') < 10)) $(grep -c 'so it is avoided; .*--resume-failed' said)"#;
    check(script, "1 30 1 1\n");
}
