//! Workers that say what they should not.

/// Runs one command, which returns `out`, on a worker that answers it with `frames`. Returns the
/// message of the run.
#[track_caller]
fn check(frames: &str, expected: &str) {
    let script = format!(
        r#"mkdir in; cd in; cat > worker <<'END'
frame() {{ printf '%s %s\n%s\n' ${{#2}} "$1" "$2"; }}
zero='{{"secs":0,"nanos":0}}'
file() {{ frame '{{"file":{{"ticket":1,"piece":{{"begin":{{"name":"'$1'","bytes":0,"mode":420,"modified":'$zero'}}}}}}}}'; }}
ended() {{ frame '{{"ended":{{"ticket":'$1',"end":'$2',"reserved_bytes":18446744073709551615,"times_us":[18446744073709551615,0,0]}}}}'; }}
echo @tripod worker
frame '{{"hello":{{"protocol":2,"name":"a\u001b[2J","identity":{{"space":"x","pids":[1,1]}}}}}}'
frame '{{"ready":{{"is_attachable":false,"jobs_max":1,"jobs":18446744073709551615,"budget_bytes":0,"round_trip":{{"secs":18446744073709551615,"nanos":0}}}}}}'
grep -q '{{"run":'; frame '{{"started":{{"ticket":1,"reserved_bytes":0,"waited":'$zero'}}}}'
{frames}
grep -q '"stop"'; frame '{{"bye":{{"reason":""}}}}'
END
        start tripod map --rerun -q --on 'exec:bash worker' --return out true ::: 1 2> ../said
        await '[ -s ../said ]'; kill $client 2> /dev/null; wait $client; head -n 1 ../said | sed 's/ within.*//'; cd ..; find . -name '*evil*'"#
    );
    super::check(None, &script, &format!("tripod: {expected}\n"));
}

#[test]
fn only_files_that_were_asked_for_are_taken() {
    for name in ["evil", "../evil", "out/../../evil", "outevil", "/tmp/evil"] {
        let expected = format!(
            r"#1 failed on a\u{{1b}}[2J (cannot store {name}: it was not asked for): true 1"
        );
        check(&format!(r#"file {name}; ended 1 '{{"code":0}}'"#), &expected);
    }
}

#[test]
fn a_result_with_another_ticket_does_not_count() {
    check(
        r#"ended 2 '{"code":0}'; ended 1 '{"code":3}'"#,
        r"#1 failed on a\u{1b}[2J (exit code 3): true 1",
    );
}

#[test]
fn a_frame_beyond_the_limits_ends_the_connection() {
    let lost = r"lost a\u{1b}[2J (a frame is longer than 65536 bytes); 1 command will run again";
    check("echo '99999999999 {}'; exit", lost);
}
