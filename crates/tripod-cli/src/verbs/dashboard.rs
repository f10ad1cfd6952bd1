//! `tripod dashboard`: opens the page of the server in a browser, signed in.

use std::env;
use std::fs::OpenOptions;
use std::io::{self, Write};
use std::path::PathBuf;
use std::process::{Command, ExitCode, Stdio};

use clap::Args;
use tripod_api::SignInCode;
use tripod_client::Address;
use tripod_os::private::{PrivateFolder, open_own};
use tripod_os::socket;
use tripod_text::failure::VerbResult;

use super::output::print;
use super::remote::ServerArgs;

const AFTER_HELP: &str = "\
The address contains a code that is good once, for 30 seconds. Its tab then stays signed in for 12 hours or until \
the server restarts, and may do what you may. Without a screen, the address is printed.

Exit codes: 0 done, 1 failed, 2 bad usage, 3 server unreachable.";

/// Watch the server in a browser: tasks, queues, metrics.
#[derive(Debug, Args)]
#[command(after_help = AFTER_HELP)]
pub(crate) struct DashboardArgs {
    /// Print the address, and open no browser
    #[arg(long)]
    print: bool,

    #[command(flatten)]
    server: ServerArgs,
}

pub(super) async fn run(args: &DashboardArgs) -> VerbResult {
    let client = args.server.viewer()?;
    let SignInCode { code, url } = client.post("/v1/access/codes", &()).await?;
    // A server behind a proxy does not know its public address, so use the address that the client
    // has connected to.
    let url = match client.address() {
        Address::Socket(_) => url,
        address @ Address::Network { .. } => address.to_string(),
    };
    let address = format!("{url}/#code={code}");
    if args.print || !open(&address) {
        print(|out| writeln!(out, "{address}"))?;
    }
    Ok(ExitCode::SUCCESS)
}

/// Opens an address in the browser of the user; returns false if there is no screen, or no browser.
fn open(address: &str) -> bool {
    let is_mac = cfg!(target_os = "macos");
    let has_screen = (is_mac && env::var_os("SSH_CONNECTION").is_none())
        || ["DISPLAY", "WAYLAND_DISPLAY"].iter().any(|name| env::var_os(name).is_some());
    let Some(file) = has_screen.then(|| write_redirect_page(address).ok()).flatten() else {
        return false;
    };
    let mut command = Command::new(if is_mac { "open" } else { "xdg-open" });
    command.arg(file).stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
    command.status().is_ok_and(|status| status.success())
}

/// Writes a private page that redirects to the address. The code must not be an argument of the
/// browser, since all users can read arguments.
fn write_redirect_page(address: &str) -> io::Result<PathBuf> {
    let path = socket::default_path().with_file_name("dashboard.html");
    PrivateFolder::open(path.parent().unwrap_or(&path)).map_err(io::Error::other)?;
    let mut options = OpenOptions::new();
    let mut file = open_own(&path, options.write(true).create(true).truncate(true))?;
    write!(file, "<!doctype html><meta http-equiv=refresh content=\"0; url={address}\">")?;
    Ok(path)
}
