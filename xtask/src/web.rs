//! `cargo xtask web`: compiles the program of the dashboard, and stores the page in
//! `crates/tripod-dashboard/dist`.
//!
//! The result is committed to the repository, so that users need no compiler for WebAssembly.
//! `--check` verifies that the stored result matches the source. The build must therefore give the
//! same bytes on every machine, so no local path may get into the program.

use std::env;
use std::ffi::OsString;
use std::fs;
use std::io::Read;
use std::path::{Path, PathBuf};
use std::process::Command;

use flate2::read::GzDecoder;
use zopfli::{Format, Options};

use crate::ci::{build_folder, cargo_program};
use crate::error::TaskError;

const TARGET: &str = "wasm32-unknown-unknown";
const DIST: &str = "crates/tripod-dashboard/dist";
const STATIC: &str = "dashboard/static";
const PROGRAM: &str = "tripod.wasm";

/// Builds the page and stores it. With `is_check`, only compares it with the stored page. Returns
/// whether the stored page is up to date.
///
/// # Errors
/// If the program cannot be built, or files cannot be read or written.
pub(crate) fn run(root: &Path, is_check: bool) -> Result<bool, TaskError> {
    let program = build(root)?;
    let mut files = vec![(PROGRAM.to_owned(), program)];
    for path in list(&root.join(STATIC))? {
        let name = path.file_name().unwrap_or_default().to_string_lossy().into_owned();
        let content = read(&path)?;
        let is_code = name.ends_with(".js") || name.ends_with(".css");
        files.push((name, if is_code { minify(&content) } else { content }));
    }
    let mut is_same = true;
    let mut total = 0;
    for (name, content) in files {
        let path = root.join(DIST).join(format!("{name}.gz"));
        let stored = fs::read(&path).unwrap_or_default();
        // Compare the uncompressed contents. Compression is slow, and its output may differ between
        // machines because it uses floating-point numbers.
        if unpack(&stored).as_ref() == Some(&content) {
            total += stored.len();
            continue;
        }
        is_same = false;
        if is_check {
            println!("web: {name} is not what its source gives; run `cargo xtask web`");
        } else {
            let packed = pack(&content);
            total += packed.len();
            fs::write(&path, packed).map_err(|source| TaskError::Write { path, source })?;
        }
    }
    let is_current = is_same || !is_check;
    if is_current {
        println!("web: {total} bytes in all, compressed");
    }
    Ok(is_current)
}

/// Compiles the program for the browser.
fn build(root: &Path) -> Result<Vec<u8>, TaskError> {
    let arguments = [
        "rustc",
        "--quiet",
        "--locked",
        "--package=tripod-web",
        "--lib",
        "--crate-type=cdylib",
        "--profile=web",
        "--target=wasm32-unknown-unknown",
        "--",
        // Otherwise each call and each address takes five bytes.
        "-Clink-arg=--compress-relocations",
        // Constants follow the stack. With 896 KiB instead of 1 MiB, their addresses take three
        // bytes instead of four.
        "-Clink-arg=-zstack-size=917504",
    ];
    let command = format!("cargo {}", arguments.join(" "));
    let built = Command::new(cargo_program())
        .args(arguments)
        .env("CARGO_ENCODED_RUSTFLAGS", flags(root)?)
        .current_dir(root)
        .status();
    if !built.map_err(|source| TaskError::Start { command: command.clone(), source })?.success() {
        println!("web: the compiler needs the target once: rustup target add {TARGET}");
        return Err(TaskError::Failed { command });
    }
    read(&build_folder(root).join(TARGET).join("web/tripod_web.wasm"))
}

/// Returns the compiler flags that replace local paths, which would otherwise appear in panic
/// messages.
///
/// If the component `rust-src` is installed, the compiler uses the local path of the standard
/// library. Otherwise it uses a path with the compiler's commit. The flags make both cases equal.
fn flags(root: &Path) -> Result<OsString, TaskError> {
    let library =
        Path::new(ask_compiler(root, &["--print", "sysroot"])?.trim()).join("lib/rustlib/src/rust");
    let version = ask_compiler(root, &["-vV"])?;
    let commit = version.lines().find_map(|line| line.strip_prefix("commit-hash: "));
    let library_name = format!("/rustc/{}", commit.unwrap_or_default());
    let home = env::var_os("CARGO_HOME").map(PathBuf::from);
    let home = home.or_else(|| Some(env::home_dir()?.join(".cargo"))).unwrap_or_default();
    let sources = list(&home.join("registry/src")).unwrap_or_default();
    let replaced = sources.into_iter().map(|path| (path, "/deps"));
    let others = [(root.to_path_buf(), "/tripod"), (library, &*library_name)];
    let mut flags = OsString::new();
    for (path, name) in replaced.chain(others) {
        if !flags.is_empty() {
            flags.push("\u{1f}");
        }
        flags.push("--remap-path-prefix=");
        flags.push(path);
        flags.push("=");
        flags.push(name);
    }
    Ok(flags)
}

/// Runs `rustc` with `arguments` and returns its output.
fn ask_compiler(root: &Path, arguments: &[&str]) -> Result<String, TaskError> {
    let program = env::var("RUSTC").unwrap_or_else(|_| "rustc".into());
    let command = format!("{program} {}", arguments.join(" "));
    let output = Command::new(program).args(arguments).current_dir(root).output();
    let output = output.map_err(|source| TaskError::Start { command, source })?;
    Ok(String::from_utf8_lossy_owned(output.stdout))
}

/// Removes indentation and the comments that fill a line. Line numbers stay right. No string may
/// span lines.
fn minify(script: &[u8]) -> Vec<u8> {
    let is_comment =
        |line: &[u8]| line.starts_with(b"//") || (line.starts_with(b"/*") && line.ends_with(b"*/"));
    let lines = script.split(|byte| *byte == b'\n').map(<[u8]>::trim_ascii);
    let kept: Vec<&[u8]> = lines.map(|line| if is_comment(line) { &[] } else { line }).collect();
    kept.join(&b'\n')
}

fn pack(content: &[u8]) -> Vec<u8> {
    let mut packed = Vec::new();
    zopfli::compress(Options::default(), Format::Gzip, content, &mut packed)
        .expect("memory can be written");
    packed
}

fn unpack(packed: &[u8]) -> Option<Vec<u8>> {
    let mut content = Vec::new();
    GzDecoder::new(packed).read_to_end(&mut content).ok()?;
    Some(content)
}

/// The paths in a folder, sorted.
fn list(folder: &Path) -> Result<Vec<PathBuf>, TaskError> {
    let error = |source| TaskError::Read { path: folder.to_path_buf(), source };
    let entries = fs::read_dir(folder).map_err(error)?;
    let paths: Result<Vec<_>, _> = entries.map(|entry| entry.map(|entry| entry.path())).collect();
    let mut paths = paths.map_err(error)?;
    paths.sort();
    Ok(paths)
}

fn read(path: &Path) -> Result<Vec<u8>, TaskError> {
    fs::read(path).map_err(|source| TaskError::Read { path: path.to_path_buf(), source })
}
