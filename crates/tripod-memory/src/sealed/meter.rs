//! The metrics of a vault; its [`stats`](super::Vault::stats) read the same counters.

use std::sync::{Arc, Weak};

use tripod_metrics::{Counter, LabelError, MetricsCollector};

use super::vault::VaultState;
use crate::engine::meter::MeterError;

/// The counters of a vault.
#[derive(Debug)]
pub(super) struct VaultMetrics {
    seals: Counter,
    opens: Counter,
    sealed_bytes: Counter,
    opened_bytes: Counter,
    pub(super) failures: Counter,
    pub(super) expired: Counter,
}

/// The values of the counters.
pub(super) struct Events {
    pub(super) seals: u64,
    pub(super) opens: u64,
    pub(super) failures: u64,
    pub(super) expired: u64,
}

impl VaultMetrics {
    pub(super) fn new(metrics: &MetricsCollector, vault: &str) -> Result<Self, MeterError> {
        let count = |name: &str, help: &str| -> Result<Counter, MeterError> {
            Ok(metrics.counter(name, help).labels(["vault"]).register()?.with(&[vault])?)
        };
        Ok(Self {
            seals: count(
                "tripod_memory_seals_total",
                "Sealings of buffers, including repeated ones.",
            )?,
            opens: count("tripod_memory_opens_total", "Sealed buffers opened.")?,
            sealed_bytes: count("tripod_memory_sealed_bytes_total", "Sealed bytes.")?,
            opened_bytes: count("tripod_memory_opened_bytes_total", "Opened bytes.")?,
            failures: count(
                "tripod_memory_open_failures_total",
                "Sealed buffers that could not be opened because they had been changed.",
            )?,
            expired: count(
                "tripod_memory_expired_keys_total",
                "Keys that were wiped because they had expired.",
            )?,
        })
    }

    /// Exports the state of a vault.
    pub(super) fn watch(
        metrics: &MetricsCollector,
        inner: &Arc<VaultState>,
    ) -> Result<(), MeterError> {
        let name = inner.name.clone();
        let inner = Arc::downgrade(inner);
        let keys = metrics.gauge(
            "tripod_memory_vault_keys",
            "Sealed buffers with their own and with shared keys, and free slots for keys.",
        );
        let keys = keys.labels(["vault", "state"]).register()?;
        let show = |state: &str, read: fn(&VaultState) -> u64| -> Result<(), LabelError> {
            let inner: Weak<VaultState> = inner.clone();
            keys.set_observer(&[&name, state], move || Some(read(&*inner.upgrade()?) as f64))
        };
        show("own", |inner| inner.table.used().0)?;
        show("shared", |inner| inner.table.used().1)?;
        show("free", |inner| u64::from(inner.key_slots) - inner.table.used().0)?;
        let open = metrics.gauge(
            "tripod_memory_open_bytes",
            "Secret pages for opened contents, in use and idle.",
        );
        let open = open.labels(["vault", "state"]).register()?;
        let show = |state: &str, read: fn((u64, u64)) -> u64| -> Result<(), LabelError> {
            let inner: Weak<VaultState> = inner.clone();
            open.set_observer(&[&name, state], move || {
                Some(read(inner.upgrade()?.windows.bytes()) as f64)
            })
        };
        show("open", |(all, idle)| all.saturating_sub(idle))?;
        show("idle", |(_, idle)| idle)?;
        Ok(())
    }

    #[inline]
    pub(super) fn sealed(&self, len: usize) {
        self.seals.inc();
        self.sealed_bytes.add(len as u64);
    }

    #[inline]
    pub(super) fn opened(&self, len: usize) {
        self.opens.inc();
        self.opened_bytes.add(len as u64);
    }

    pub(super) fn events(&self) -> Events {
        Events {
            seals: self.seals.get(),
            opens: self.opens.get(),
            failures: self.failures.get(),
            expired: self.expired.get(),
        }
    }
}
