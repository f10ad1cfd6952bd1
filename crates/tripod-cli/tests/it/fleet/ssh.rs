//! Three hosts with OpenSSH.

use super::{CHAOS, MEET, SAME_OUTPUT};

#[track_caller]
fn check(script: &str, expected: &str) {
    super::check(Some("with-sshd"), &format!("ON='--on ssh://a,b,c'\n{script}"), expected);
}

#[test]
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
        start tripod map -q -j 1 --on ssh://a,b --silence 3s "$command" ::: 1 2 2> said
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
fn a_returned_directory_loses_no_file_to_the_cleanup_or_to_a_broken_link() {
    let script = r#"
        wait="until [ -s out/2 ] && { [ {} = 1 ] || grep -qs ^1 $PWD/log; }; do sleep 0.05; done"
        tripod parallel -S 2/a --joblog log --return out --cleanup "mkdir -p out; { echo first; $wait; echo second; } > out/{}" ::: 1 2; cat out/2
        tripod parallel -S a --return {} 'mkdir {}; cd {}; for n in 1 2 3 4; do touch $n; ln -s gone link$n; done' ::: d 2>&1 | grep -c 'cannot return d/link'
        echo d/*"#;
    check(script, "first\nsecond\n1\nd/1 d/2 d/3 d/4\n");
}
