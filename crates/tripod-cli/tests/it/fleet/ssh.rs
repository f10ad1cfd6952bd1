//! Three hosts with OpenSSH.

use super::{CHAOS, MEET, SAME_OUTPUT};

#[track_caller]
fn check(script: &str, expected: &str) {
    super::check(Some("with-sshd"), &format!("ON='--on ssh://a,b,c'\n{script}"), expected);
}

#[test]
#[ignore = "slow"]
fn all_hosts_take_part_and_print_what_a_local_run_prints() {
    check(&format!("{MEET}{SAME_OUTPUT}"), "3\n");
}

#[test]
fn a_host_that_is_cut_off_fails_no_command_and_runs_none_twice_at_once() {
    let script = r#"
        # On b, a command waits for its signal.
        command='flock -n lock{} sh -c "echo >> \$(hostname).began; until [ -e go ] || [ -e \$(hostname).go ]; do sleep 0.1; done"'
        start tripod map -q -j 1 --on ssh://a,b --silence 20s "$command" ::: 1 2 2> said
        await '[ $(count "*.began") = 2 ]'; ip link set fl-b down; sleep 1; ip link set fl-b up; : > go
        wait $client; echo $? $(cat *.began | wc -l); cat said; rm go *.began
        start tripod map -q --rerun -j 1 --on ssh://a,b --silence 3s "$command" ::: 1 2 2> said
        await '[ $(count "*.began") = 2 ]'; ip link set fl-b down; : > a.go
        wait $client; echo $? $(cat *.began | wc -l); grep -o 'lost b (it does not answer); 1 command will run again' said"#;
    check(script, "0 2\n0 3\nlost b (it does not answer); 1 command will run again\n");
}

#[test]
fn parallel_waits_for_the_commands_of_a_killed_run_with_the_same_job_log() {
    let script = r#"
        command='flock -n lock sh -c "[ -e began ] || { : > began; sleep 1000; }"; echo $? {}'
        start tripod parallel -S a --wd $PWD --joblog log --resume "$command" ::: 1 2> /dev/null
        await '[ -e began ]'; ip link set fl-a down; both="$client $(pgrep -P $client)"; kill -STOP $both; kill -9 $both; wait $client 2> /dev/null
        start tripod parallel -S b --wd $PWD --joblog log --resume "$command" ::: 1 2> said
        await 'grep -q "may still run on a" said'; ip link set fl-a up; wait $client; ls log*"#;
    check(script, "0 1\nlog\n");
}

#[test]
#[ignore = "five minutes with TRIPOD_CHAOS_SECONDS=300; `exec` has a short form"]
fn kills_at_random_lose_nothing_and_double_nothing() {
    check(&format!("CARRIER='^ssh -T'\n{CHAOS}"), "");
}

#[test]
#[ignore = "slow"]
fn hosts_need_no_tripod_may_talk_and_must_share_the_directory() {
    let script = r#"
        # The home of each host is its own, so none has this copy, and none shares that directory.
        cp $(command -v tripod) ~/tripod; ssh a 'echo "echo Welcome; printf no-line-end" > .bashrc; mkdir same'
        ~/tripod map -q --on ssh://a 'echo {} $(hostname)' ::: first; ssh a 'ls .cache/tripod/*' | tail -n 1
        mkdir ~/same; cd ~/same; tripod map --on ssh://a,b true ::: 1 2> said; echo $?; grep -c 'does not share.*--send and --return' said
        tripod map -q --on ssh://b --wd . 'echo {} $(hostname)' ::: second
        tripod map --on ssh://nobody@c true ::: 1 2>&1 | tail -n 1 | grep -o 'Permission denied (publickey)'"#;
    check(script, "first a\nno-line-endtripod\n2\n1\nsecond b\nPermission denied (publickey)\n");
}

#[test]
fn a_file_that_another_command_writes_is_not_replaced_by_its_own_copy() {
    let script = r#"
        mkdir out; command='{ echo first; until [ -s out/2 ] && { [ {} = 1 ] || grep -qs "^1" log; }; do sleep 0.05; done; echo second; } > out/{}'
        tripod parallel -S 2/a --wd $PWD --joblog log --return out "$command" ::: 1 2; cat out/2"#;
    check(script, "first\nsecond\n");
}

#[test]
#[ignore = "slow"]
fn parallel_does_on_hosts_what_gnu_parallel_does() {
    let script = r#"
        ssh -MNf -S ~/b b; printf 'ControlPath ~/%%h\n' >> ~/.ssh/config
        both() { for program in parallel 'tripod parallel'; do
            rm -rf ~/work; mkdir -p ~/work/in; cd ~/work; echo one > in/1.txt; echo two > 'in/2 2.txt'; echo 'wc -c < "$1"' > tool
            { eval "$program $1"; echo $?; grep -r '' . | sort; ssh b 'find . -type f ! -path "./.*" -print -delete | sort'; } > "$OLDPWD/$program" 2> /dev/null; cd $OLDPWD
        done; diff parallel 'tripod parallel' || echo "$1"; }
        printf '\xef\xbb\xbf# hosts\r\n\r\n2/b\r\n' > ~/windows; echo 2/b > ~/hosts; export NAME=value
        # GNU parallel quotes file names for an rsync before 3.2.4.
        export RSYNC_OLD_ARGS=1
        both "-k --slf ~/hosts --env NAME --joblog >(cut -f 2,7 | sort > ~/log) 'echo \$NAME \$PWD; exit {}' ::: 0 1"
        both "-k -S 2/b --bf tool --trc {.}.out 'sh tool {} > {.}.out; false' ::: in/*"
        both "-S 1/b --wd sub --transfer --return {/} 'cp {} .' ::: in/1.txt"
        both "-S 1/b --tf in --cleanup ls ::: in"
        both "-S 1/b --wd ... --cleanup --return report --return missing 'echo {} > report; false' ::: 1"
        both "-S 1/b -v --results out --pipe wc -c < tool"
        cut -f 1 ~/log | uniq; tripod parallel --slf ~/windows -u 'echo {%} $(hostname)' ::: 1"#;
    check(script, "Host\nb\n1 b\n");
}

#[test]
fn passing_all_variables_without_a_list_of_exceptions_is_refused_with_a_remedy() {
    let script = r#"
        export PARALLEL_HOME=$PWD NAME=value
        tripod parallel -S a --env _ echo ::: 1 2>&1 | grep -c 'name the wanted ones with --env'
        env | cut -d = -f 1 | grep -vx NAME > ignored_vars
        tripod parallel -S a --env _ 'echo $NAME' ::: 1"#;
    check(script, "1\nvalue 1\n");
}

#[test]
fn a_returned_directory_loses_no_file_to_the_cleanup_or_to_a_broken_link() {
    let script = r#"
        wait="until [ -s out/2 ] && { [ {} = 1 ] || grep -qs ^1 $PWD/log; }; do sleep 0.05; done"
        tripod parallel -S 2/a --joblog log --return out --cleanup "mkdir -p out; { echo first; $wait; echo second; } > out/{}" ::: 1 2; cat out/2
        tripod parallel -S a --return {} 'mkdir {}; cd {}; for n in 1 2 3 4; do touch $n; ln -s gone link$n; done' ::: d 2>&1 | grep -c 'cannot return d/link'
        echo d/*"#;
    check(script, "first\nsecond\n1\nd/1 d/2 d/3 d/4\n");
}

#[test]
fn commands_outlast_lost_connections_and_no_byte_is_lost_or_doubled() {
    let script = r#"
        head -c 30000000 /dev/urandom > data; seq 1500000 > expected; carriers() { pgrep -x ssh; }
        start tripod map -q -u --on ssh://a --send data --return copy "echo >> $PWD/began; seq {}; cp data copy; until [ -e $PWD/go ]; do sleep 0.05; done" ::: 1500000 > out
        # The connection breaks while the file arrives, while output flows, while nothing happens, and while the file returns.
        for moment in '[ "$(find /tmp/tripod-worker-a@* -size +500k 2> /dev/null)" ]' '[ -s out ]' 'cmp -s out expected' ': > go; [ "$(find . -name ".tripod-*" -size +500k)" ] || [ -e copy ]'; do
            await "$moment"; old=$(carriers); kill -9 $old 2> /dev/null; await '[ -e copy ] || { [ "$(carriers)" ] && [ "$(carriers)" != "$old" ]; }'
        done
        wait $client; echo $? $(wc -l < began); cmp out expected; cmp data copy"#;
    check(script, "0 1\n");
}

#[test]
fn a_connection_that_falls_silent_is_replaced_and_an_outage_is_named() {
    let script = r#"
        printf '#!/bin/sh\n[ -e down ] && { echo no route >&2; exit 255; }; exec ssh "$@"\n' > flaky; chmod +x flaky
        start tripod map -q --on ssh://a --ssh ./flaky --silence 20s 'echo >> began; until [ -e go ]; do sleep 0.05; done; echo {}' ::: once 2> said
        await '[ -e began ]'; : > down; old=$(pgrep -x ssh); kill -STOP $old
        await 'grep -q "cannot reach a (no route); its commands go on" said'; rm down; await 'grep -q "a is connected again" said'
        kill -9 $old; : > go; wait $client; echo $? $(wc -l < began)"#;
    check(script, "once\n0 1\n");
}

#[test]
fn a_resumed_run_ends_a_worker_that_still_waits_for_the_killed_client() {
    let script = r#"
        run=(tripod map -q --resume --on ssh://a --silence 1h 'flock -n lock sh -c "[ -e began ] || { : > began; sleep 1000; }"; echo $? {}' ::: 1)
        start "${run[@]}"; await '[ -e began ]'
        both="$client $(pgrep -P $client)"; kill -STOP $both; pkill -9 -x ssh; kill -9 $both; wait $client 2> /dev/null
        timeout 100 "${run[@]}" 2> /dev/null"#;
    check(script, "0 1\n");
}

#[test]
#[ignore = "ten minutes"]
fn every_command_runs_once_while_the_connection_drops_every_30_seconds() {
    let script = r#"
        start tripod map -qk -j 2 $ON 'echo {} >> began; for line in 1 2 3 4 5 6 7 8 9; do echo {} $line; sleep 5; done' ::: $(seq 84) > out
        drops=0; while sleep 30; kill -0 $client 2> /dev/null; do pkill -9 -x ssh && ((++drops)); done
        wait $client; echo $? $(wc -l < began) $((drops >= 20)); for n in $(seq 84); do seq -f "$n %g" 9; done | cmp - out"#;
    check(script, "0 84 1\n");
}

#[test]
fn commands_have_the_functions_of_the_login() {
    let script = r#"
        ssh a 'cat > .bashrc' <<< $'module() {\n export LOADED="$2 *"\n}; cat() { echo own "$@"; }; export -f module cat'
        printf '#!/bin/bash\nmodule load $1; echo "$LOADED"\n' > script; chmod +x script
        module() { echo of the client; }; (export -f module; tripod map -q --on ssh://a 'module load {}; echo "$LOADED"' ::: one); tripod map -q --on ssh://a './script {} | tee' ::: two
        tripod map -q --on ssh://a cat ::: three; tripod parallel -S a 'module load {}; echo "$LOADED"' ::: four"#;
    check(script, "one *\ntwo *\nown three\nfour *\n");
}

#[test]
fn a_host_works_with_a_read_only_home_and_a_temporary_directory_that_is_noexec_or_full() {
    let script = r#"
        mkdir hardened tiny; printf '#!/bin/sh\nwc -c < "$1"\n' > analyse; chmod +x analyse; head -c 3000000 /dev/zero > raw
        ssh a "mount -t tmpfs -o noexec none $PWD/hardened; echo export TMPDIR=$PWD/hardened > .bashrc; mount -o remount,ro ~"
        ssh b "mount -t tmpfs -o size=1m none $PWD/tiny; echo export TMPDIR=$PWD/tiny > .bashrc"
        for host in a b; do tripod map -q --on ssh://$host --send-all analyse --send {} './analyse {}' ::: raw; done
        tripod map -q --on ssh://a --worker-tmp $PWD/hardened --send-all analyse './analyse {}' ::: raw 2>&1 | grep -o 'mounted with noexec'"#;
    check(script, "3000000\n3000000\nmounted with noexec\n");
}

#[test]
fn a_changed_file_of_hosts_adds_and_removes_workers() {
    let script = r#"
        echo 1/a > hosts
        start tripod parallel -k --slf hosts --wd $PWD 'hostname; : > $(hostname).began; until [ -e go ]; do sleep 0.05; done; sleep 0.2; : {}' ::: $(seq 6) > out 2> said
        await '[ -e a.began ]'; echo 'a;b' > hosts; await 'grep -q "the hosts stay as they are" said'
        : > hosts; await 'grep -q "list of hosts is empty" said'
        printf '# now\r\n1/b\r\n' > hosts; await '[ -e b.began ]'; : > go; wait $client; echo $? $(< out)"#;
    check(script, "0 a b b b b b\n");
}
