//! The two live views of a run: the progress display on standard error, and the dashboard in a
//! browser.

use std::future::pending;
use std::io;
use std::net::TcpListener;

use tokio::time::{Instant, Interval, interval_at};
use tripod_metrics::MetricsCollector;

use super::console_writer::ConsoleWriter;
use super::dashboard::{Dashboard, StateRequest};
use super::metrics_server::{self, Hosts};
use super::progress::Progress;

#[derive(Debug)]
pub struct Displays {
    pub progress: Progress,
    pub dashboard: Option<Dashboard>,
    ticks: Option<Interval>,
}

/// A display that needs the current state of the run.
#[derive(Debug)]
pub enum Refresh {
    Progress,
    Dashboard(StateRequest),
}

impl Displays {
    pub fn new(progress: Progress) -> Self {
        let ticks = progress.interval().map(|every| interval_at(Instant::now() + every, every));
        Self { progress, dashboard: None, ticks }
    }

    /// Serves the metrics and the dashboard, and prints their addresses.
    pub fn serve(
        &mut self,
        listener: TcpListener,
        hosts: Hosts,
        metrics: &MetricsCollector,
        stderr: &ConsoleWriter,
    ) -> io::Result<()> {
        let (dashboard, routes, token) = Dashboard::new()?;
        let address = metrics_server::start(listener, metrics, hosts, routes)?;
        stderr.line(format!("tripod: metrics at http://{address}/metrics"));
        stderr.line(format!("tripod: dashboard at http://{address}/#token={token}"));
        self.dashboard = Some(dashboard);
        Ok(())
    }

    /// Waits until a display is due. Cancel-safe.
    pub async fn next(&mut self) -> Refresh {
        let request = async { self.dashboard.as_mut()?.request().await };
        let tick = async { Some(self.ticks.as_mut()?.tick().await) };
        tokio::select! {
            biased;
            Some(request) = request => Refresh::Dashboard(request),
            Some(_) = tick => Refresh::Progress,
            else => pending().await,
        }
    }
}
