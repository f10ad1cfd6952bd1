//! Runs the commands in `docs/guide`.
//!
//! Each page has its own working and home directory. Its `sh` blocks run there in order, in bash,
//! up to the first command that fails. A line that begins with `tripod serve` starts a server on a
//! free loopback port, and `kill %1` stops it. A block of Python or JavaScript is a file, which its
//! first line names.

use std::fs;
use std::path::Path;
use std::process::Command;

use tripod_testing::is_installed;

use crate::harness::server::Server;
use crate::harness::{TestDir, run_on, stderr, stdout, within_deadline};

struct Page {
    name: &'static str,
    /// Creates the files, programs and runs that the page requires.
    setup: &'static str,
    /// Parts of commands, and their replacements in the test.
    changes: &'static [(&'static str, &'static str)],
    /// Expected parts of the output.
    prints: &'static [&'static str],
}

const PAGES: &[Page] = &[
    Page {
        name: "map",
        setup: "
            echo a > a.log; echo b > b.txt; tar cf c.tar b.txt
            mkdir data; touch data/1 data/2
            printf '#!/bin/sh\necho \"analysed $1\"\n' > analyse; chmod +x analyse
            for run in $(seq 12); do tripod map true ::: $(seq 17) data/big.iso; done
            tripod map --log log true ::: c",
        changes: &[
            // The latest run must have a command 17.
            ("tripod why    ", "tripod map true ::: $(seq 17) data/big.iso; tripod why    "),
            ("/srv/logs/run", "log"),
        ],
        prints: &["1 b.txt", "analysed data/2", "#17 ", "report.html", "keep-order = "],
    },
    Page { name: "parallel", setup: "", changes: &[], prints: &["ONE\nTWO\n", "3 4\n"] },
    Page {
        name: "run",
        // Replace the programs that would access other machines.
        setup: "
            printf '#!/bin/sh\necho 1 | gzip | tee a.csv.gz > b.csv.gz\n' > ~/bin/curl
            printf '#!/bin/sh\n' > ~/bin/rsync
            chmod +x ~/bin/*
            printf 'a b:\n\ttouch $@\n' > Makefile",
        changes: &[],
        prints: &["publish", "the input text/a.md has changed", "testing release on bsd"],
    },
    Page {
        name: "share",
        setup: "printf 'test:\n\t@echo tested in $$TRIPOD_SHARED\n' > Makefile",
        changes: &[],
        prints: &["memory: 0 B of ", "GPU 2, licences 0,1", "large on GPU "],
    },
    Page {
        name: "seal",
        setup: "
            export TRIPOD_KEYS=colleague
            tripod key generate
            tripod key show > colleague.pub
            echo figures > report.pdf
            mkdir photos
            echo pixels > photos/beach.jpg",
        changes: &[("tripod open --from", "TRIPOD_KEYS=colleague tripod open --from")],
        prints: &["photos/beach.jpg"],
    },
    Page {
        name: "policy",
        setup: "",
        changes: &[],
        prints: &[
            "waits for its turn behind 1 key",
            "died: no disk",
            "runs a command if tasks die",
        ],
    },
    Page {
        name: "steps",
        setup: "",
        changes: &[],
        prints: &[
            "waits for 2 of its 2 children",
            r#"[{"title":"Report"},["text","unreadable"]]"#,
            "starts in ",
        ],
    },
    Page {
        name: "python",
        setup: "",
        changes: &[],
        prints: &["ONE TWO\n", "acme: data:", "tester: data:"],
    },
    Page { name: "work", setup: "", changes: &[], prints: &[r#""result": 14"#] },
    Page {
        name: "serve",
        setup: "echo '{}' > letter.json; printf 'backup:\n' > Makefile",
        changes: &[("sleep 5", "true"), ("--queue mail        #", "--queue mail --yes #")],
        prints: &["hello", r#"{"tasks":[{"id":4,"is_new":true}]}"#, r#""state":"succeeded""#],
    },
    Page {
        name: "production",
        // The line that starts the server must not be indented.
        setup: "tripod serve ~/tasks &
            tripod add --kind invoice --json-payload '{}'
            openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout key.pem \
                -out cert.pem -subj /CN=localhost",
        changes: &[
            ("tripod token add", "TOKEN=$(tripod token add"),
            ("--role submit ", "--role submit) "),
            // The server accepts the token a moment later.
            ("curl -H", "until curl -H"),
            ("/v1/queues", "/v1/queues; do ((SECONDS < 60)); done"),
        ],
        // `invoice` is listed by the server that uses the restored directory.
        prints: &["invoice"],
    },
];

/// Commands that the test skips, with the reason.
const NOT_RUN: &[(&str, &str)] = &[
    ("tripod top ", "it needs a terminal, which the tests in `share::top` give it"),
    ("tripod dashboard ", "it opens a browser, which the tests in `dashboard` do"),
];

/// A user who types the commands.
struct Reader {
    dir: TestDir,
    server: Option<Server>,
    /// The shell variables set so far.
    variables: String,
    output: String,
}

impl Reader {
    fn new() -> Self {
        let dir = TestDir::new();
        let programs = dir.home().join("bin");
        fs::create_dir(&programs).unwrap();
        std::os::unix::fs::symlink(env!("CARGO_BIN_EXE_tripod"), programs.join("tripod")).unwrap();
        std::os::unix::fs::symlink(
            env!("CARGO_BIN_EXE_tripod-share"),
            programs.join("tripod-share"),
        )
        .unwrap();
        // curl fails if the status is 400 or higher.
        fs::write(dir.home().join(".curlrc"), "fail-with-body\nsilent\nnoproxy = *\n").unwrap();
        Self { dir, server: None, variables: String::new(), output: String::new() }
    }

    fn bash(&self, program: &str) -> Command {
        let mut bash = Command::new("bash");
        let home = self.dir.home();
        bash.args(["-xeo", "pipefail", "-c", program]).current_dir(self.dir.path());
        let path = std::env::var("PATH").unwrap();
        bash.env("PATH", format!("{}:{path}", home.join("bin").display())).env("HOME", home);
        bash.env("TRIPOD_SHARE_DIR", self.dir.ledger())
            .env_remove("TRIPOD_SHARED")
            .env_remove("CUDA_VISIBLE_DEVICES");
        for name in ["XDG_CONFIG_HOME", "XDG_DATA_HOME", "XDG_RUNTIME_DIR", "XDG_STATE_HOME"] {
            bash.env(name, home);
        }
        for name in ["CURL_HOME", "TRIPOD_KEYS", "TRIPOD_LOG", "TRIPOD_TOKEN", "TRIPOD_URL"] {
            bash.env_remove(name);
        }
        crate::python::with_package(&mut bash);
        bash
    }

    fn enter(&mut self, commands: &str) {
        let mut entered = String::new();
        for line in commands.lines() {
            let ends_server = line.starts_with("kill %1");
            if ends_server || line.starts_with("tripod serve ") {
                self.run(&std::mem::take(&mut entered));
                if let Some(server) = self.server.take() {
                    assert_eq!(server.stop().0, Some(0), "{line}");
                }
                if !ends_server {
                    self.server = Some(self.serve(line));
                }
            } else {
                entered += line;
                entered += "\n";
            }
        }
        self.run(&entered);
    }

    fn serve(&self, line: &str) -> Server {
        let line = line.split('&').next().unwrap().replace("--listen 0.0.0.0:8747", "");
        Server::of(&mut self.bash(&format!("exec {line} --listen 127.0.0.1:0")), &self.dir)
    }

    fn run(&mut self, commands: &str) {
        let address = self.server.as_ref().map_or("127.0.0.1:0", |server| &server.address);
        let commands = commands.replace("127.0.0.1:8747", address);
        let bash = self.bash(&format!("{}{commands}", self.variables));
        let output = within_deadline(move || run_on(bash, b""));
        let printed = stdout(&output);
        let log = stderr(&output);
        assert!(output.status.success(), "{commands}\n{printed}\n{log}");
        self.output += &printed;
        // The command has already run, and must not run again.
        let is_variable = |line: &&str| {
            let name = line.split_once('=').map_or("", |(name, _)| name);
            !name.is_empty() && name.chars().all(char::is_alphanumeric) && !line.contains("$(")
        };
        self.variables.extend(commands.lines().filter(is_variable).flat_map(|line| [line, "\n"]));
    }
}

/// The blocks of a page in this language.
fn blocks<'a>(text: &'a str, language: &'a str) -> impl Iterator<Item = &'a str> {
    text.split("\n```").filter_map(move |block| block.strip_prefix(language)?.strip_prefix('\n'))
}

#[test]
fn the_commands_of_the_guides_succeed() {
    if !["bash", "curl", "jq", "make", "node", "openssl", "python3", "xz"]
        .into_iter()
        .all(is_installed)
    {
        return;
    }
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs/guide");
    let mut left_out = Vec::new();
    for entry in fs::read_dir(folder).unwrap() {
        let path = entry.unwrap().path();
        let text = fs::read_to_string(&path).unwrap();
        if blocks(&text, "sh").next().is_none() {
            continue;
        }
        let name = path.file_stem().unwrap().to_str().unwrap();
        let page = PAGES.iter().find(|page| page.name == name);
        let page = page.unwrap_or_else(|| panic!("{name}.md has commands: add it to PAGES"));
        let mut commands: Vec<_> = blocks(&text, "sh").map(str::to_owned).collect();
        for (from, to) in page.changes {
            assert!(commands.iter().any(|block| block.contains(from)), "{name}.md has no `{from}`");
            commands.iter_mut().for_each(|block| *block = block.replace(from, to));
        }
        let mut reader = Reader::new();
        for file in blocks(&text, "python").chain(blocks(&text, "js")) {
            let name = file.split_whitespace().nth(1).unwrap();
            fs::write(reader.dir.path().join(name), file).unwrap();
        }
        reader.enter(page.setup);
        for block in &commands {
            let (skipped, run): (Vec<_>, Vec<_>) = block
                .lines()
                .partition(|line| NOT_RUN.iter().any(|(command, _)| line.starts_with(command)));
            left_out.extend(skipped.into_iter().map(str::to_owned));
            reader.enter(&run.join("\n"));
        }
        for part in page.prints {
            assert!(reader.output.contains(part), "{name}.md: no {part} in {}", reader.output);
        }
    }
    assert_eq!(left_out.len(), NOT_RUN.len(), "{left_out:?}");
}

#[test]
fn every_route_is_in_the_manual() {
    let dir = TestDir::new();
    let server = Server::start(&dir, &[]);
    let document = server.get("/v1/openapi.json").body;
    let page = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/formats/serve.md");
    let page = fs::read_to_string(page).unwrap();
    let paths = document["paths"].as_object().unwrap();
    let words = paths.keys().flat_map(|path| path.split('/').filter(|part| !part.contains('{')));
    let missing: Vec<_> = words.filter(|word| !page.contains(word)).collect();
    assert!(paths.len() > 20 && missing.is_empty(), "{missing:?}");
}
