//! A DataFusion sort of 32 MiB in a Tripod budget of 8 MiB: `cargo run` in this folder.
//!
//! [`BudgetPool`] is the part to copy. The rest builds the plan by hand, which needs fewer crates
//! than SQL.

use std::error::Error;
use std::fmt;
use std::sync::Arc;

use datafusion_common::arrow::array::{AsArray, RecordBatch, UInt64Array};
use datafusion_common::arrow::datatypes::{DataType, Field, Schema, SchemaRef, UInt64Type};
use datafusion_common::{DataFusionError, Result};
use datafusion_execution::config::SessionConfig;
use datafusion_execution::memory_pool::{MemoryLimit, MemoryPool, MemoryReservation};
use datafusion_execution::runtime_env::RuntimeEnvBuilder;
use datafusion_execution::{SendableRecordBatchStream, TaskContext};
use datafusion_physical_expr::PhysicalSortExpr;
use datafusion_physical_plan::ExecutionPlan;
use datafusion_physical_plan::expressions::col;
use datafusion_physical_plan::sorts::sort::SortExec;
use datafusion_physical_plan::stream::RecordBatchStreamAdapter;
use datafusion_physical_plan::streaming::{PartitionStream, StreamingTableExec};
use futures_util::{StreamExt, stream};
use tripod_memory::{Budget, MemoryManager, Reservation, ReserveError};

const BUDGET_BYTES: u64 = 8 << 20;
/// What the rest of the program holds of it.
const OTHER_BYTES: u64 = 2 << 20;
/// A power of two.
const ROWS: u64 = 4 << 20;
const BATCH_ROWS: u64 = 8192;

/// DataFusion's memory as one reservation of a budget, which it shares with the rest of the
/// program.
#[derive(Debug)]
struct BudgetPool {
    budget: Budget,
    reservation: Reservation,
}

impl BudgetPool {
    fn new(budget: &Budget) -> Result<Self, ReserveError> {
        Ok(Self { budget: budget.clone(), reservation: budget.try_reserve(0)? })
    }
}

impl MemoryPool for BudgetPool {
    fn name(&self) -> &str {
        "tripod"
    }

    /// The memory is already allocated, so this may overdraw the budget.
    fn grow(&self, _: &MemoryReservation, bytes: usize) {
        self.reservation.grow(bytes as u64);
    }

    /// An operator spills when this is refused.
    fn try_grow(&self, of: &MemoryReservation, bytes: usize) -> Result<()> {
        self.reservation.try_grow(bytes as u64).map_err(|error| {
            DataFusionError::ResourcesExhausted(format!("{}: {error}", of.consumer().name()))
        })
    }

    fn shrink(&self, _: &MemoryReservation, bytes: usize) {
        self.reservation.shrink(bytes as u64);
    }

    fn reserved(&self) -> usize {
        self.reservation.bytes() as usize
    }

    fn memory_limit(&self) -> MemoryLimit {
        match self.budget.limit_bytes() {
            u64::MAX => MemoryLimit::Infinite,
            bytes => MemoryLimit::Finite(bytes as usize),
        }
    }
}

impl fmt::Display for BudgetPool {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Tripod budget `{}`", self.budget.path())
    }
}

/// The numbers below [`ROWS`] in a scrambled order, made batch by batch.
#[derive(Debug)]
struct Scrambled(SchemaRef);

impl PartitionStream for Scrambled {
    fn schema(&self) -> &SchemaRef {
        &self.0
    }

    fn execute(&self, _: Arc<TaskContext>) -> SendableRecordBatchStream {
        let schema = self.0.clone();
        let batches = (0..ROWS).step_by(BATCH_ROWS as usize).map(move |first| {
            // An odd factor permutes the numbers below a power of two.
            let keys = (first..first + BATCH_ROWS).map(|row| row * 2_654_435_761 % ROWS);
            let keys = Arc::new(UInt64Array::from_iter_values(keys));
            Ok(RecordBatch::try_new(schema.clone(), vec![keys])?)
        });
        Box::pin(RecordBatchStreamAdapter::new(self.0.clone(), stream::iter(batches)))
    }
}

fn plan() -> Result<SortExec> {
    let schema = Arc::new(Schema::new(vec![Field::new("key", DataType::UInt64, false)]));
    let order = [PhysicalSortExpr::new_default(col("key", &schema)?)];
    let input = Arc::new(Scrambled(schema.clone()));
    let table = StreamingTableExec::try_new(schema, vec![input], None, [], false, None)?;
    Ok(SortExec::new(order.into(), Arc::new(table)))
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn Error>> {
    let memory = MemoryManager::builder().budget_bytes(BUDGET_BYTES).build()?;
    let other = memory.acquire(OTHER_BYTES as usize)?;
    // When a sort is refused, it overdraws by the batch that it is about to spill, so its limit
    // leaves room for one.
    let limit_bytes = BUDGET_BYTES - OTHER_BYTES - BATCH_ROWS * size_of::<u64>() as u64;
    let queries = memory.budget("queries").limit_bytes(limit_bytes).create()?;

    let runtime = RuntimeEnvBuilder::new().with_memory_pool(Arc::new(BudgetPool::new(&queries)?));
    // The default of 10 MiB for merging is more than this budget.
    let config = SessionConfig::new().with_sort_spill_reservation_bytes(1 << 20);
    let context =
        TaskContext::default().with_session_config(config).with_runtime(runtime.build_arc()?);

    let sort = plan()?;
    let mut sorted = sort.execute(0, Arc::new(context))?;
    let mut rows = 0;
    while let Some(batch) = sorted.next().await {
        for &key in batch?.column(0).as_primitive::<UInt64Type>().values() {
            assert_eq!(key, rows, "the keys are sorted, and none is missing");
            rows += 1;
        }
    }
    drop((sorted, other));

    let spills = sort.metrics().and_then(|metrics| metrics.spill_count()).unwrap_or(0);
    let peak_bytes = memory.stats().peak_bytes;
    println!("{rows} rows, {spills} spills, a peak of {peak_bytes} of {BUDGET_BYTES} bytes");
    assert_eq!(rows, ROWS);
    assert!(spills > 0, "the rows do not fit into the budget");
    assert!(peak_bytes <= BUDGET_BYTES, "the budget held");
    assert!(queries.peak_bytes() > limit_bytes, "the overdraft was counted");
    assert_eq!(queries.used_bytes(), 0);
    Ok(())
}
