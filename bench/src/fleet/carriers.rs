//! Stand-ins for a long line and for a machine, as carriers of `--on exec:`.

use std::io::{self, BufRead, BufReader, BufWriter, Read, Write};
use std::process::{Command, Stdio};
use std::sync::mpsc;
use std::thread;
use std::time::{Duration, Instant};

/// The jobs of a pretended worker.
const JOBS: usize = 64;

/// Runs `command`, whose input and output each take half of the round trip.
pub(super) fn far(round_trip_ms: u64, command: &[String]) -> io::Result<()> {
    let delay = Duration::from_millis(round_trip_ms) / 2;
    let mut child = Command::new(&command[0])
        .args(&command[1..])
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()?;
    let (input, output) = child.stdin.take().zip(child.stdout.take()).expect("both are pipes");
    thread::spawn(move || pass_on(io::stdin(), input, delay));
    pass_on(output, io::stdout(), delay)?;
    child.wait().map(drop)
}

fn pass_on(
    mut from: impl Read + Send + 'static,
    mut to: impl Write,
    delay: Duration,
) -> io::Result<()> {
    let (sender, under_way) = mpsc::channel();
    thread::spawn(move || {
        let mut buffer = vec![0; 64 << 10];
        while let Ok(len @ 1..) = from.read(&mut buffer) {
            let _ = sender.send((Instant::now() + delay, buffer[..len].to_vec()));
        }
    });
    for (due, bytes) in under_way {
        thread::sleep(due.saturating_duration_since(Instant::now()));
        to.write_all(&bytes).and_then(|()| to.flush())?;
    }
    Ok(())
}

/// Speaks like a worker whose commands succeed at once.
pub(super) fn pretend() -> io::Result<()> {
    let mut input = BufReader::new(io::stdin());
    let mut output = BufWriter::new(io::stdout());
    let id = std::process::id();
    let zero = r#"{"secs":0,"nanos":0}"#;
    writeln!(output, "@tripod worker")?;
    writeln!(
        output,
        "0 {{\"hello\":{{\"protocol\":2,\"name\":\"w{id}\",\"identity\":{{\"space\":\"{id}\",\"pids\":[1,1]}}}}}}\n"
    )?;
    writeln!(
        output,
        "0 {{\"ready\":{{\"jobs\":{JOBS},\"jobs_max\":{JOBS},\"is_attachable\":false,\"budget_bytes\":{},\"round_trip\":{zero}}}}}\n",
        256_u64 << 30
    )?;
    let mut line = String::new();
    loop {
        if input.buffer().len() <= 1 {
            output.flush()?;
        }
        line.clear();
        if input.read_line(&mut line)? == 0 || line == "0 \"stop\"\n" {
            writeln!(output, "0 {{\"bye\":{{\"reason\":\"\"}}}}\n")?;
            return output.flush();
        }
        if let Some((ticket, _)) =
            line.strip_prefix(r#"0 {"run":{"ticket":"#).and_then(|rest| rest.split_once(','))
        {
            writeln!(output, "0 {{\"may_start\":{{\"ticket\":{ticket}}}}}\n")?;
        }
        if let Some((ticket, _)) =
            line.strip_prefix(r#"0 {"permit":{"ticket":"#).and_then(|rest| rest.split_once('}'))
        {
            writeln!(
                output,
                "0 {{\"started\":{{\"ticket\":{ticket},\"reserved_bytes\":0,\"waited\":{zero}}}}}\n"
            )?;
            let usage = r#""peak_bytes":1000000,"reserved_bytes":0,"times_us":[1000,0,0]"#;
            writeln!(
                output,
                "0 {{\"ended\":{{\"ticket\":{ticket},\"end\":{{\"code\":0}},{usage}}}}}\n"
            )?;
        }
    }
}
