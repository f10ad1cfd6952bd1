//! The common interpreters, and the options with which each of them receives its program.
//!
//! The program text of `bash -ceo pipefail TEXT` is not the word after the `c`, so this follows
//! each interpreter's grammar of options.

use super::guard::{self, Language};

/// The options with which an interpreter receives its program. Short options are single letters.
#[derive(Debug)]
struct Grammar {
    /// Options whose value is program text.
    text: &'static str,
    long_text: &'static [&'static str],
    /// Whether the program text is the first operand instead of the word after the option, as in
    /// `bash -c -x TEXT`.
    text_is_operand: bool,
    /// Whether everything after the program text is data.
    text_is_last: bool,
    /// Options whose value is a file with the program: then no operand is program text.
    file: &'static str,
    long_file: &'static [&'static str],
    /// Options whose value ends the interpreter's own options: `python3 -m tool`.
    last: &'static str,
    /// Options with any other value, attached or in the next word.
    valued: &'static str,
    long_valued: &'static [&'static str],
    /// Options with an optional value that must be attached.
    attached: &'static str,
    operands: Operands,
    /// Whether options may follow operands.
    permuted: bool,
    /// Whether the interpreter runs its standard input if there is no other program.
    runs_stdin: bool,
    /// Whether one dash begins a long option too, in any letter case. There are no short options
    /// then.
    has_only_long: bool,
    language: &'static Language,
}

/// The meaning of words that are not options.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Operands {
    Data,
    /// The first operand is program text, unless an option has provided it.
    TextFirst,
    /// All operands are joined to one program text.
    Text,
    /// The first operand is a host. The others are joined to one program text.
    TextAfterHost,
    /// The first operand is a database. Each further one is a program.
    TextsAfterDatabase,
}

const PLAIN: Grammar = Grammar {
    text: "",
    long_text: &[],
    text_is_operand: false,
    text_is_last: false,
    file: "",
    long_file: &[],
    last: "",
    valued: "",
    long_valued: &[],
    attached: "",
    operands: Operands::Data,
    permuted: false,
    runs_stdin: false,
    has_only_long: false,
    language: &guard::PLAIN,
};
impl Default for &Grammar {
    fn default() -> Self {
        &PLAIN
    }
}

const SHELL: Grammar = Grammar {
    text: "c",
    long_text: &["command"],
    text_is_operand: true,
    valued: "oO",
    long_valued: &["rcfile", "init-file", "emulate"],
    language: &guard::SHELL,
    runs_stdin: true,
    ..PLAIN
};
const FISH: Grammar = Grammar {
    text: "cC",
    long_text: &["command", "init-command"],
    valued: "dDfo",
    long_valued: &["debug", "debug-output", "features"],
    runs_stdin: true,
    ..PLAIN
};
const SU: Grammar = Grammar {
    text: "c",
    long_text: &["command", "session-command"],
    valued: "gGsuw",
    long_valued: &["group", "supp-group", "shell", "user", "whitelist-environment"],
    permuted: true,
    runs_stdin: true,
    ..PLAIN
};
const PYTHON: Grammar =
    Grammar { text: "c", text_is_last: true, last: "m", valued: "QWX", runs_stdin: true, ..PLAIN };
/// The values of `-M`, `-m` and `-F` count as program text, because perl writes them into the
/// program.
const PERL: Grammar = Grammar {
    text: "eEFMm",
    valued: "I",
    attached: "CDVix:",
    runs_stdin: true,
    language: &guard::INTERPOLATING,
    ..PLAIN
};
const RUBY: Grammar = Grammar {
    text: "e",
    valued: "CEIr",
    attached: "FKTWix",
    runs_stdin: true,
    language: &guard::INTERPOLATING,
    ..PLAIN
};
const LUA: Grammar = Grammar { text: "e", valued: "l", attached: "Obj", runs_stdin: true, ..PLAIN };
const NODE: Grammar = Grammar {
    text: "ep",
    long_text: &["eval", "print"],
    text_is_operand: true,
    valued: "Cr",
    long_valued: &["conditions", "require", "import", "loader"],
    language: &guard::JAVASCRIPT,
    runs_stdin: true,
    ..PLAIN
};
const PHP: Grammar = Grammar {
    text: "BERr",
    long_text: &["run", "process-begin", "process-code", "process-end"],
    valued: "FSTcdftz",
    long_valued: &["define", "php-ini", "file", "process-file"],
    language: &guard::INTERPOLATING,
    runs_stdin: true,
    ..PLAIN
};
const AWK: Grammar = Grammar {
    text: "e",
    long_text: &["source"],
    file: "f",
    long_file: &["file"],
    last: "E",
    valued: "FWilv",
    long_valued: &["assign", "field-separator", "include", "load"],
    attached: "DLdop",
    operands: Operands::TextFirst,
    ..PLAIN
};
/// A sed script counts as program text, because GNU sed has a command `e` and a flag `e` that run
/// shell commands.
const SED: Grammar = Grammar {
    text: "e",
    long_text: &["expression"],
    file: "f",
    long_file: &["file"],
    valued: "l",
    long_valued: &["line-length"],
    attached: "i",
    operands: Operands::TextFirst,
    permuted: true,
    ..PLAIN
};
const TRAP: Grammar = Grammar { operands: Operands::TextFirst, ..PLAIN };
const EVAL: Grammar = Grammar { operands: Operands::Text, ..PLAIN };

/// The names of an interpreter, without a version number at the end, and its grammar.
type Interpreter = (&'static [&'static str], &'static Grammar);

/// The interpreters in whose program text a placeholder is refused.
const STRICT: [Interpreter; 14] = [
    (&["sh", "ash", "bash", "csh", "dash", "ksh", "mksh", "rbash", "tcsh", "yash", "zsh"], &SHELL),
    (&["$SHELL", "${SHELL}"], &SHELL),
    (&["awk", "gawk", "mawk", "nawk", "original-awk"], &AWK),
    (&["eval"], &EVAL),
    (&["fish"], &FISH),
    (&["lua", "luajit"], &LUA),
    (&["node", "nodejs", "bun"], &NODE),
    (&["perl"], &PERL),
    (&["php"], &PHP),
    (&["python", "pypy"], &PYTHON),
    (&["ruby", "jruby"], &RUBY),
    (&["sed", "gsed"], &SED),
    (&["su", "runuser"], &SU),
    (&["trap"], &TRAP),
];

const R: Grammar =
    Grammar { text: "e", file: "f", long_file: &["file"], runs_stdin: true, ..PLAIN };
const SQLITE: Grammar = Grammar {
    long_text: &["c", "cmd", "s"],
    long_valued: &["init", "newline", "nullvalue", "separator", "vfs"],
    operands: Operands::TextsAfterDatabase,
    runs_stdin: true,
    has_only_long: true,
    language: &guard::SQL,
    ..PLAIN
};
const PSQL: Grammar = Grammar {
    text: "c",
    long_text: &["command"],
    file: "f",
    long_file: &["file"],
    valued: "FLPRTUdhopv",
    long_valued: &["set", "variable"],
    permuted: true,
    runs_stdin: true,
    language: &guard::SQL,
    ..PLAIN
};
const MYSQL: Grammar = Grammar {
    text: "e",
    long_text: &["execute", "init-command"],
    valued: "DPShu",
    attached: "p",
    permuted: true,
    runs_stdin: true,
    language: &guard::MYSQL,
    ..PLAIN
};
const CLICKHOUSE: Grammar = Grammar { text: "q", long_text: &["query"], ..MYSQL };
/// The many interpreters that take program text after `-e` or `--eval`, among other options and
/// files.
const EVALUATING: Grammar =
    Grammar { text: "e", long_text: &["eval"], permuted: true, runs_stdin: true, ..PLAIN };
const JULIA: Grammar = Grammar {
    text: "eE",
    long_text: &["eval", "print"],
    valued: "CJLpt",
    runs_stdin: true,
    language: &guard::INTERPOLATING,
    ..PLAIN
};
const MATLAB: Grammar = Grammar {
    long_text: &["batch", "r"],
    has_only_long: true,
    language: &guard::OCTAVE,
    ..EVALUATING
};
const POWERSHELL: Grammar = Grammar {
    long_text: &["command"],
    long_valued: &["executionpolicy", "workingdirectory"],
    has_only_long: true,
    runs_stdin: true,
    language: &guard::POWERSHELL,
    ..PLAIN
};
const SSH: Grammar = Grammar {
    valued: "BDEFIJLOPQRSWbceilmopw",
    operands: Operands::TextAfterHost,
    runs_stdin: true,
    language: &guard::SHELL,
    ..PLAIN
};

/// The interpreters in whose program text a placeholder may stand. Working scripts rely on that, so
/// only a value that would become code is refused.
const GUARDED: [Interpreter; 16] = [
    (&["R", "Rscript"], &R),
    (&["sqlite3", "duckdb", "spatialite"], &SQLITE),
    (&["psql"], &PSQL),
    (&["mysql", "mariadb"], &MYSQL),
    (&["clickhouse", "clickhouse-client", "clickhouse-local"], &CLICKHOUSE),
    (&["mongo", "mongosh"], &Grammar { language: &guard::JAVASCRIPT, ..EVALUATING }),
    (&["julia"], &JULIA),
    (
        &["elixir", "groovy", "scala"],
        &Grammar { permuted: false, language: &guard::INTERPOLATING, ..EVALUATING },
    ),
    (&["octave", "octave-cli"], &Grammar { language: &guard::OCTAVE, ..EVALUATING }),
    (&["matlab"], &MATLAB),
    (&["gnuplot"], &Grammar { language: &guard::GNUPLOT, ..EVALUATING }),
    (
        &["emacs", "guile", "racket", "sbcl"],
        &Grammar { text: "ce", language: &guard::LISP, ..EVALUATING },
    ),
    (
        &["expect", "tclsh"],
        &Grammar { text: "c", runs_stdin: true, language: &guard::TCL, ..PLAIN },
    ),
    (&["osascript"], &Grammar { permuted: false, language: &guard::APPLESCRIPT, ..EVALUATING }),
    (&["pwsh", "powershell"], &POWERSHELL),
    (&["ssh"], &SSH),
];

/// The meaning of a word for an interpreter.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum WordRole {
    /// An option or its value.
    Plain,
    Operand,
    Text,
    /// A further word of program text, as for `eval`. Even a lone placeholder here has other
    /// program text around it.
    MoreText,
}

/// The state of reading an interpreter's arguments, up to the point where its program is known.
#[derive(Debug, Default)]
pub(super) struct InterpreterArgs {
    pub(super) name: &'static str,
    grammar: &'static Grammar,
    options_over: bool,
    /// The meaning of the next word, if an option defines it.
    next: Option<OptionValue>,
    /// The number of values that are still due for earlier options: two after `bash -oO`.
    values_due: usize,
    /// Whether an option has announced that the first operand is program text.
    text_announced: bool,
    /// Whether program text, or a file with the program, has been given.
    has_text: bool,
    pub(super) runs_stdin: bool,
    operands: usize,
    /// Whether the interpreter's own options have ended, so that the remaining words are not
    /// options.
    pub(super) over: bool,
}

/// The meaning of the value of an option; see the fields of the same names in [`Grammar`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum OptionValue {
    Text,
    File,
    Last,
}

impl InterpreterArgs {
    /// Begins to read the arguments of `word`, if it names an interpreter in whose program text no
    /// placeholder may stand.
    pub(super) fn of_strict(word: &str) -> Option<Self> {
        Self::of(word, &STRICT)
    }

    /// The same for an interpreter in whose program text each value is [checked](super::guard).
    pub(super) fn of_guarded(word: &str) -> Option<Self> {
        Self::of(word, &GUARDED)
    }

    fn of(word: &str, interpreters: &[Interpreter]) -> Option<Self> {
        let name = word.rsplit('/').next().unwrap_or_default();
        let unversioned = name.trim_end_matches(|c: char| c.is_ascii_digit() || c == '.');
        interpreters.iter().find_map(|(names, grammar)| {
            let name = names.iter().find(|known| [unversioned, name].contains(known))?;
            Some(Self { name, grammar, ..Self::default() })
        })
    }

    pub(super) fn language(&self) -> &'static Language {
        self.grammar.language
    }

    /// Whether the word after the program text is its `$0`.
    pub(super) fn has_dollar_zero(&self) -> bool {
        self.grammar.text_is_operand
    }

    /// Whether the interpreter takes its program from standard input unless further words give one.
    pub(super) fn awaits_program(&self) -> bool {
        self.grammar.runs_stdin && !self.has_text
    }

    pub(super) fn role_of(&mut self, word: &str) -> WordRole {
        if let Some(next) = self.next.take() {
            return self.value(next, Some(word));
        }
        if self.values_due > 0 {
            self.values_due -= 1;
            return WordRole::Plain;
        }
        if !self.options_over {
            if word == "--" || (word == "-" && self.grammar.text_is_operand) {
                self.options_over = true;
                return WordRole::Plain;
            }
            if let Some(long) = word.strip_prefix("--") {
                return self.long_option(long);
            }
            if let Some(long) = word.strip_prefix('-').filter(|_| self.grammar.has_only_long) {
                return self.long_option(&long.to_ascii_lowercase());
            }
            let signs = if self.grammar.text_is_operand { &['-', '+'][..] } else { &['-'] };
            if let Some(letters) = word.strip_prefix(signs)
                && !letters.is_empty()
            {
                return self.short_options(letters);
            }
        }
        self.operand(word)
    }

    fn operand(&mut self, word: &str) -> WordRole {
        let text_first = self.grammar.operands == Operands::TextFirst && !self.has_text;
        self.operands += 1;
        match (self.grammar.operands, self.operands) {
            (Operands::TextAfterHost | Operands::TextsAfterDatabase, 1) => {
                return WordRole::Operand;
            }
            (Operands::TextsAfterDatabase, _) => {
                self.has_text = true;
                return WordRole::Text;
            }
            (Operands::Text | Operands::TextAfterHost, _) => {
                self.options_over |= self.grammar.operands == Operands::TextAfterHost;
                let had_text = std::mem::replace(&mut self.has_text, true);
                return if had_text { WordRole::MoreText } else { WordRole::Text };
            }
            _ => {}
        }
        self.over = !self.grammar.permuted;
        if self.text_announced || text_first {
            self.has_text = true;
            return WordRole::Text;
        }
        self.runs_stdin |= self.grammar.runs_stdin && is_stdin(word);
        WordRole::Operand
    }

    fn long_option(&mut self, option: &str) -> WordRole {
        let (name, value) = option.split_once('=').map_or((option, None), |(n, v)| (n, Some(v)));
        // GNU programs accept any unique prefix of a long option.
        let among = |known: &[&str]| !name.is_empty() && known.iter().any(|k| k.starts_with(name));
        if among(self.grammar.long_text) && value.is_none() && self.grammar.text_is_operand {
            self.text_announced = true;
        } else if among(self.grammar.long_text) {
            return self.value(OptionValue::Text, value);
        } else if among(self.grammar.long_file) {
            return self.value(OptionValue::File, value);
        } else if among(self.grammar.long_valued) && value.is_none() {
            self.values_due += 1;
        }
        WordRole::Plain
    }

    fn short_options(&mut self, letters: &str) -> WordRole {
        if self.grammar.text_is_operand {
            return self.flags(letters);
        }
        for (index, letter) in letters.char_indices() {
            let rest = &letters[index + letter.len_utf8()..];
            let next = if self.grammar.text.contains(letter) {
                OptionValue::Text
            } else if self.grammar.file.contains(letter) {
                OptionValue::File
            } else if self.grammar.last.contains(letter) {
                OptionValue::Last
            } else if self.grammar.valued.contains(letter) {
                self.values_due += usize::from(rest.is_empty());
                return WordRole::Plain;
            } else if self.grammar.attached.contains(letter) {
                return WordRole::Plain;
            } else {
                continue;
            };
            return self.value(next, Some(rest).filter(|rest| !rest.is_empty()));
        }
        WordRole::Plain
    }

    /// Reads a group of short options of a shell or of node. None of these options has its value
    /// attached.
    fn flags(&mut self, letters: &str) -> WordRole {
        let count = |of: &str| letters.chars().filter(|letter| of.contains(*letter)).count();
        self.values_due += count(self.grammar.valued);
        // In every shell, `-s` says that the program is on standard input.
        self.runs_stdin |= count("s") > 0 && count(self.grammar.text) == 0;
        if count(self.grammar.text) > 0 {
            self.text_announced = true;
            return WordRole::Text;
        }
        WordRole::Plain
    }

    /// Takes the `value` of an option. Without one, the next word is the value.
    fn value(&mut self, kind: OptionValue, value: Option<&str>) -> WordRole {
        match (kind, value) {
            (_, None) => self.next = Some(kind),
            (OptionValue::Text, _) => {
                (self.has_text, self.over) = (true, self.grammar.text_is_last);
                return WordRole::Text;
            }
            (OptionValue::File, Some(name)) => {
                self.has_text = true;
                self.runs_stdin |= is_stdin(name);
            }
            (OptionValue::Last, _) => self.over = true,
        }
        WordRole::Plain
    }
}

fn is_stdin(name: &str) -> bool {
    name == "-" || tripod_os::descriptor::STDIN_PATHS.contains(&name)
}
