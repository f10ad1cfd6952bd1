//! Tasks that live on after their peaks, as sessions do, and crowds of them.

use tripod_scheduler::TaskHandle;

use super::*;

const TASKS: usize = 1200;

/// Tasks that never end by themselves. For each message, one holds that many MiB for a moment, and
/// then answers.
struct Sessions {
    senders: Vec<mpsc::UnboundedSender<u64>>,
    answers: mpsc::UnboundedReceiver<()>,
    tasks: Vec<TaskHandle<()>>,
    peak: Peak,
}

impl Sessions {
    async fn start(scheduler: &TaskScheduler) -> Self {
        Self::with_state(scheduler, TASKS, 0).await
    }

    async fn with_state(scheduler: &TaskScheduler, count: usize, state_kib: usize) -> Self {
        scheduler.set_concurrency(usize::MAX);
        let ((answer, answers), peak) = (mpsc::unbounded_channel(), Peak::default());
        let session = |_| {
            let (sender, mut messages) = mpsc::unbounded_channel();
            let (answer, peak) = (answer.clone(), peak.clone());
            let session = async move {
                let _state = black_box(Vec::<u8>::with_capacity(state_kib << 10));
                while let Some(mib) = messages.recv().await {
                    if mib > 0 {
                        drop((peak.rows(mib), sleep(MS).await));
                    }
                    answer.send(()).unwrap();
                }
            };
            (sender, scheduler.submit(Task::new(session).kind("session")).unwrap())
        };
        let (senders, tasks) = (0..count).map(session).unzip();
        sleep(SECOND).await;
        Self { senders, answers, tasks, peak }
    }

    fn send(&self, sessions: usize, mib: u64) {
        self.senders.iter().rev().take(sessions).for_each(|sender| sender.send(mib).unwrap());
    }

    /// Returns how long the sessions take to answer.
    async fn round(&mut self, sessions: usize, mib: u64) -> Duration {
        let began = Instant::now();
        self.send(sessions, mib);
        for _ in 0..sessions {
            soon(self.answers.recv()).await.unwrap();
        }
        began.elapsed()
    }

    async fn end(self) {
        drop(self.senders);
        assert!(soon(join_all(self.tasks)).await.iter().all(Result::is_ok));
    }
}

fn bytes_of_each_since(before_bytes: u64) -> u64 {
    tripod_memory::heap::outside_bytes().saturating_sub(before_bytes) / TASKS as u64
}

#[tokio::test(start_paused = true)]
async fn one_task_that_grows_costs_the_others_no_memory() {
    let (scheduler, _memory) = within(100);
    let mut sessions = Sessions::start(&scheduler).await;
    sessions.round(1, 10).await;
    let before_bytes = tripod_memory::heap::outside_bytes();
    assert_eq!(sessions.round(TASKS, 0).await, Duration::ZERO);
    let each_bytes = bytes_of_each_since(before_bytes);
    assert!(each_bytes < 100, "{each_bytes} bytes");
    sessions.end().await;
}

#[tokio::test(start_paused = true)]
async fn the_others_go_on_although_what_it_has_once_needed_no_longer_fits() {
    let (scheduler, _memory) = within(100);
    let mut sessions = Sessions::start(&scheduler).await;
    sessions.round(1, 60).await;
    sessions.round(TASKS, 0).await;
    let _model = rows(70);
    assert_eq!(sessions.round(TASKS, 0).await, Duration::ZERO);
    sessions.end().await;
}

#[tokio::test(start_paused = true)]
async fn if_all_grow_they_keep_the_budget_and_take_little_while_they_wait() {
    let (scheduler, _memory) = within(100);
    let mut sessions = Sessions::start(&scheduler).await;
    let before_bytes = tripod_memory::heap::outside_bytes();
    let measure = async {
        sleep(MS / 2).await;
        (bytes_of_each_since(before_bytes), scheduler.stats().heap.unwrap().paused)
    };
    let (_, (each_bytes, paused)) = tokio::join!(sessions.round(TASKS, 10), measure);
    assert!(each_bytes < 400, "{each_bytes} bytes");
    assert!((TASKS - 20..TASKS).contains(&paused), "{paused} paused");
    assert!(sessions.peak.take() <= 100);
    sessions.end().await;
}

#[tokio::test(start_paused = true)]
async fn a_task_that_is_paused_behind_a_crowd_can_be_explained_and_cancelled() {
    let (scheduler, _memory) = within(100);
    let mut sessions = Sessions::start(&scheduler).await;
    sessions.send(TASKS, 10);
    settle().await;
    let task = sessions.tasks.swap_remove(TASKS / 2);
    let why = scheduler.why(task.id()).unwrap().to_string();
    assert!(why.contains("paused"), "{why}");
    let began = Instant::now();
    assert!(task.cancel());
    assert_eq!(task.await, Err(TaskError::Cancelled));
    assert_eq!(began.elapsed(), Duration::ZERO);
    sessions.end().await;
}

#[tokio::test(start_paused = true)]
async fn a_task_that_has_freed_its_peak_ends_the_slow_start() {
    let (scheduler, _memory) = within(100);
    let mut sessions = Sessions::with_state(&scheduler, 100, 0).await;
    sessions.round(100, 0).await;
    let elapsed = sessions.round(100, 2).await;
    assert!(elapsed < 10 * MS && sessions.peak.take() <= 100, "{elapsed:?}");
    sessions.end().await;
}

#[tokio::test(start_paused = true)]
async fn a_task_that_has_grown_twice_holds_nobody_back_once_it_has_freed_that() {
    let (_container, builder) = Container::of(128, 100);
    let scheduler = builder.build().unwrap();
    let mut sessions = Sessions::with_state(&scheduler, 300, 200).await;
    sleep(10 * SECOND).await;
    sessions.round(1, 4).await;
    let elapsed = sessions.round(300, 0).await;
    assert!(elapsed < 200 * MS, "{elapsed:?}");
    sessions.end().await;
}

#[tokio::test(start_paused = true)]
async fn tasks_reserve_nothing_before_they_grow() {
    let (scheduler, _memory) = within(100);
    let mut first = Sessions::with_state(&scheduler, 1, 0).await;
    first.round(1, 30).await;
    first.end().await;
    let mut sessions = Sessions::with_state(&scheduler, 100, 100).await;
    assert_eq!(sessions.round(100, 0).await, Duration::ZERO);
    sessions.end().await;
}
