//! Publishes the crates of a workspace. Cargo alone stops at the registry's rate limit, and then
//! refuses to go on because some crates exist.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use crate::ci::cargo_program;
use crate::error::TaskError;

/// crates.io takes five new crates at once, and then one in ten minutes.
const PAUSE: Duration = Duration::from_secs(10 * 60 + 10);
/// A job of GitHub Actions ends after six hours.
const PAUSES_MAX: usize = 30;

/// Publishes those that the registry lacks. `release check` has built them.
pub(super) fn publish(root: &Path, mut sleep: impl FnMut(Duration)) -> Result<(), TaskError> {
    let arguments = ["publish", "--workspace", "--locked", "--no-verify", "--color=never"];
    let line = || format!("cargo {}", arguments.join(" "));
    let mut published = Vec::<String>::new();
    let mut pauses = 0;
    loop {
        let mut command = Command::new(cargo_program());
        command.args(arguments).args(published.iter().flat_map(|name| ["--exclude", name]));
        let output = command
            .current_dir(root)
            .output()
            .map_err(|source| TaskError::Start { command: line(), source })?;
        let said = String::from_utf8_lossy(&output.stderr);
        if let Some(name) = existing_crate(&said).filter(|name| !published.contains(name)) {
            println!("release: {name} is published");
            published.push(name);
            continue;
        }
        print!("{said}");
        if output.status.success() {
            return Ok(());
        }
        if !said.contains("status 429") || pauses == PAUSES_MAX {
            return Err(TaskError::Failed { command: line() });
        }
        pauses += 1;
        println!("release: waiting {} minutes for the rate limit", PAUSE.as_secs() / 60);
        sleep(PAUSE);
    }
}

fn existing_crate(said: &str) -> Option<String> {
    let line = said.lines().find(|line| line.contains(" already exists on "))?;
    Some(line.strip_prefix("error: crate ")?.split_once('@')?.0.to_owned())
}

#[cfg(test)]
mod tests {
    use std::io::{BufRead, BufReader, Read, Write};
    use std::net::{TcpListener, TcpStream};
    use std::sync::{Arc, Mutex};
    use std::thread;

    use super::*;
    use crate::dist::files::write;
    use crate::process;

    const NAMES: [&str; 3] = ["first", "second", "third"];

    struct Registry {
        crates: Vec<&'static str>,
        /// The status of the next upload, unless it is accepted.
        refusal: Option<u16>,
    }

    impl Registry {
        fn serve(&mut self, mut stream: &TcpStream) {
            let mut reader = BufReader::new(stream);
            let head = Vec::from_iter(
                reader.by_ref().lines().map_while(Result::ok).take_while(|it| !it.is_empty()),
            );
            let length = head.iter().find_map(|line| {
                line.to_lowercase().strip_prefix("content-length: ")?.parse().ok()
            });
            let mut body = vec![0; length.unwrap_or(0)];
            reader.read_exact(&mut body).unwrap();
            let request = head.concat() + &String::from_utf8_lossy(&body);
            let url = format!("http://{}", stream.local_addr().unwrap());
            let (status, answer) = match NAMES.into_iter().find(|name| request.contains(name)) {
                None => (200, format!(r#"{{"dl":"{url}","api":"{url}"}}"#)),
                Some(name) if request.starts_with("PUT") => match self.refusal.replace(429) {
                    Some(status) => (status, r#"{"errors":[{"detail":"no"}]}"#.to_owned()),
                    None => {
                        self.crates.push(name);
                        (200, "{}".to_owned())
                    }
                },
                Some(name) if self.crates.contains(&name) => (
                    200,
                    format!(
                        r#"{{"name":"{name}","vers":"1.0.0","deps":[],"cksum":"","features":{{}}}}"#
                    ),
                ),
                Some(_) => (404, String::new()),
            };
            write!(stream, "HTTP/1.1 {status} -\r\nConnection: close\r\n\r\n{answer}").unwrap();
        }
    }

    #[test]
    fn cargo_publishes_each_crate_once_despite_a_rate_limit_and_a_second_run() {
        let folder = tempfile::tempdir().unwrap();
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let root = folder.path();
        let address = listener.local_addr().unwrap();
        let settings = format!(
            "[registries.local]\nindex = 'sparse+http://{address}/'\ntoken = 'any'\n[http]\nproxy = ''"
        );
        write(&root.join(".cargo/config.toml"), settings).unwrap();
        write(&root.join("Cargo.toml"), "[workspace]\nmembers = ['crates/*']\nresolver = '3'")
            .unwrap();
        for (name, registries) in
            NAMES.map(|name| (name, "['local']")).into_iter().chain([("private", "false")])
        {
            let manifest =
                format!("[package]\nname = '{name}'\nversion = '1.0.0'\npublish = {registries}");
            write(&root.join(format!("crates/{name}/Cargo.toml")), manifest).unwrap();
            write(&root.join(format!("crates/{name}/src/lib.rs")), "").unwrap();
        }
        process::run(
            Command::new(cargo_program()).args(["generate-lockfile", "--quiet"]).current_dir(root),
        )
        .unwrap();
        let registry = Arc::new(Mutex::new(Registry { crates: Vec::new(), refusal: Some(403) }));
        let served = Arc::clone(&registry);
        thread::spawn(move || {
            listener.incoming().for_each(|stream| served.lock().unwrap().serve(&stream.unwrap()))
        });

        assert!(publish(root, |_| panic!("waiting does not mend a token")).is_err());
        publish(root, |_| registry.lock().unwrap().refusal = None).unwrap();
        publish(root, |_| panic!("nothing is left to upload")).unwrap();
        assert_eq!(registry.lock().unwrap().crates, NAMES);
    }
}
