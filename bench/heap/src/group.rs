//! Starts servers and batch jobs in a control group.
//!
//! It needs root, and Python for `xtask/verify/control_groups.py`.

use std::fs;
use std::io::{BufRead, BufReader};
use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;
use std::process::{Child, Command, Stdio};

use crate::{Result, allocator};

/// The part of the control group that Tripod gets as its budget, whatever the load and the
/// allocator.
const BUDGET_PERCENT: f64 = 80.0;
const SCRIPT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../xtask/verify/control_groups.py");

pub struct Group {
    inner: usize,
    path: String,
}

/// A server, which is killed when this is dropped.
pub struct Server {
    process: Child,
    pub address: SocketAddr,
}

impl Group {
    /// For servers with the allocator `NAMES[inner]`.
    pub fn new(inner: usize) -> Result<Self> {
        Ok(Self { inner, path: control_groups(&["create"])? })
    }

    /// Limits it to a fifth of what the load wants, without swap. Returns Tripod's budget in MiB.
    pub fn limit_for(&self, wanted_mib: f64) -> Result<u32> {
        let limit_mib = wanted_mib / 5.0;
        println!("{}, in a control group of {limit_mib:.0} MiB", allocator::NAMES[self.inner]);
        control_groups(&["limit", &self.path, &((limit_mib as u64) << 20).to_string()])?;
        Ok((limit_mib * BUDGET_PERCENT / 100.0) as u32)
    }

    /// Starts this program in the group. It must wait for the end of its standard input before it
    /// allocates.
    pub fn spawn(&self, is_counted: bool, arguments: &[&str]) -> Result<Child> {
        let mut command = allocator::command(self.inner, is_counted)?;
        let mut process =
            command.args(arguments).stdin(Stdio::piped()).stdout(Stdio::piped()).spawn()?;
        let members = Path::new(&self.path).join("cgroup.procs");
        if let Err(error) = fs::write(members, process.id().to_string()) {
            process.kill()?;
            return Err(error.into());
        }
        drop(process.stdin.take());
        Ok(process)
    }

    /// The arguments are those of [`serve`](crate::server::serve).
    pub fn start(&self, limit: &str, number: u32) -> Result<Server> {
        let process =
            self.spawn(limit.starts_with("tripod"), &["serve", limit, &number.to_string()])?;
        let mut server = Server { process, address: (Ipv4Addr::LOCALHOST, 0).into() };
        let mut port = String::new();
        BufReader::new(server.process.stdout.take().ok_or("no output")?).read_line(&mut port)?;
        server.address.set_port(port.trim().parse()?);
        Ok(server)
    }
}

impl Drop for Group {
    fn drop(&mut self) {
        let _ = control_groups(&["remove", &self.path]);
    }
}

/// Runs the script, and returns what it prints.
fn control_groups(arguments: &[&str]) -> Result<String> {
    let output = Command::new(SCRIPT).args(arguments).stderr(Stdio::inherit()).output();
    let output = output.map_err(|error| format!("cannot run {SCRIPT}: {error}"))?;
    if !output.status.success() {
        return Err(format!("cannot {} the control group", arguments[0]).into());
    }
    Ok(String::from_utf8(output.stdout)?.trim_end().to_owned())
}

impl Server {
    /// The most that it has had resident; `None` if the kernel has killed it.
    pub fn peak_mib(&self) -> Option<f64> {
        crate::peak_mib(self.process.id()).ok()
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        let _ = self.process.kill().and_then(|()| self.process.wait());
    }
}
