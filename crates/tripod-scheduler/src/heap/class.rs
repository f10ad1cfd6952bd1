//! A class is a set of tasks that share a forecast. Tasks are grouped by route, or else by kind, or
//! else by their [`Source`].

use std::any::TypeId;
use std::collections::HashMap;
use std::panic::Location;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU16, AtomicU64};
use std::sync::{Arc, Mutex, MutexGuard};

use tripod_memory::heap::{HeapTotal, STEP_BYTES};
use tripod_model::Priority;

use super::crowd::CrowdMark;
use super::forecast::{Forecast, NativeForecast, RunTime, TaskProgress};
use super::lock;
use super::witnesses::{Refuted, Witnesses};

/// A kind has at most this many routes. Further routes share the forecast of the kind.
const ROUTES_MAX: usize = 1000;
/// A request body that is shorter than this says nothing about the work of the request, and is
/// treated as having this length.
pub(super) const BODY_BYTES_MIN: u64 = 1024;

/// Full attempts take several times the memory of small tasks. So once this many tasks of an
/// unknown class have only waited, further ones are light, and [stay so](super::crowd). Behind this
/// many that wait for room, further ones are in a [backlog](super::backlog).
pub(super) const CROWD: u64 = 256;

/// Only tasks whose input is smaller than 2 to this power can be light.
const LIGHT_SIZE_BITS: usize = 23;

/// What stands for the kind of a task that has none.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Source {
    /// Where the task was submitted.
    pub(crate) location: &'static Location<'static>,
    /// The type of the task's future, because one line may submit all sorts of work for its
    /// callers. It is `None` for the items of a batch, which are alike in any case.
    pub(crate) future: Option<TypeId>,
    pub(crate) priority: Priority,
}

/// What a class expects of its next task, for [light](super::light) attempts. It exists only if
/// that task is likely to need nothing but heap of its own.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct LightForecast(u16);

impl LightForecast {
    /// Set in every outlook, so that 0 means none.
    const EXISTS: u16 = 1;
    const MAY_AWAIT: u16 = 1 << 1;
    const STEPS_SHIFT: u32 = 3;

    fn new(bytes: u64, may_await: bool) -> Option<Self> {
        let steps = u16::try_from((bytes / STEP_BYTES) << Self::STEPS_SHIFT).ok()?;
        Some(Self(steps | Self::EXISTS | if may_await { Self::MAY_AWAIT } else { 0 }))
    }

    /// The peak of the task's heap, in whole steps.
    pub(super) fn steps(self) -> u16 {
        self.0 >> Self::STEPS_SHIFT
    }

    /// Whether it is known what a task needs that awaits something.
    pub(super) fn may_await(self) -> bool {
        self.0 & Self::MAY_AWAIT != 0
    }
}

/// The part of a class that every start and poll reads. Only full attempts write it.
#[derive(Debug, Default)]
#[repr(align(128))]
struct Published {
    /// The outlook for each magnitude of the input, beginning with that for no input.
    outlooks: [AtomicU16; LIGHT_SIZE_BITS + 1],
    /// When the next attempt has to be a full one.
    sample_ns: AtomicU64,
    /// How often the forecasts have changed.
    version: AtomicU64,
}

#[derive(Debug)]
pub(crate) struct Class {
    published: Published,
    pub(crate) total: Arc<HeapTotal>,
    /// Whether the process fills half of the room for native memory. The meter sets this for all
    /// classes.
    pub(super) is_half_full: Arc<AtomicBool>,
    /// How many attempts run or wait for room.
    pub(super) members: AtomicU64,
    /// How many of them have started.
    pub(super) started: AtomicU64,
    /// The polls since one has last come near the forecast, up to a [`CROWD`].
    quiet_polls: AtomicU64,
    pub(super) crowd_mark: Mutex<CrowdMark>,
    forecasts: Mutex<Forecasts>,
    routes: Mutex<Routes>,
    #[cfg(feature = "tower")]
    pub(super) overload: Mutex<super::overload::Overload>,
}

#[derive(Debug, Default)]
pub(crate) struct Forecasts {
    /// The forecast for a task, or for a request until its handler returns.
    pub(super) work: Forecast,
    /// The forecast for a request while its response body is sent.
    pub(super) sending: Forecast,
    pub(super) run_time: RunTime,
    /// How long tasks have run when they reach their peak, at the longest.
    pub(super) peak_age_ns: f64,
    /// How many tasks have stayed far below their forecast since one last reached it.
    pub(super) misses: u32,
    /// The highest peak that a task has freed again while it went on.
    pub(super) passed_bytes: u64,
    pub(super) native: NativeForecast,
    /// The largest input of a task that has ended.
    pub(super) largest_input_bytes: u64,
    /// How many tasks have done their work.
    pub(super) ended: u64,
    pub(super) witnesses: Witnesses,
}

impl Forecasts {
    /// Notes that a task has only waited in a poll. Until one has ended, that can clear the class
    /// of all that only the whole process has shown.
    pub(super) fn note_wait(&mut self, poll: Option<u64>) {
        let refuted = self.witnesses.note_wait(poll).filter(|_| self.ended == 0);
        if refuted.is_some() {
            self.work.forget_outside();
        }
        if refuted == Some(Refuted::All) {
            self.native = NativeForecast::default();
        }
    }

    /// The outlook for all inputs of the magnitude of `size_bytes`, while the class has `members`.
    fn outlook(&self, size_bytes: u64, members: u64) -> Option<LightForecast> {
        let largest_bytes = u64::MAX.checked_shr(size_bytes.leading_zeros()).unwrap_or(0);
        let [work, sending] = [&self.work, &self.sending].map(|it| it.need(largest_bytes));
        let is_alone = work.outside_bytes.max(sending.outside_bytes) < STEP_BYTES && !work.spawns;
        let bytes = work.own_bytes.max(sending.own_bytes);
        let may_await = if work.is_known {
            self.work.has_awaited(size_bytes).filter(|_| is_alone)
        } else {
            // The handoffs of a crowd cannot hide. Without one, a result is only what some thread
            // has kept, and must not cost each task a full attempt.
            let only_waits =
                !self.witnesses.hands_off() && self.work.tried(0) > TaskProgress::default();
            let is_crowd = size_bytes == 0 && members >= CROWD && only_waits;
            (is_crowd && bytes < STEP_BYTES).then_some(true)
        };
        LightForecast::new(bytes, may_await?)
    }
}

fn magnitude(size_bytes: u64) -> usize {
    (u64::BITS - size_bytes.leading_zeros()) as usize
}

/// The class of each route, with the number of requests that the route has had.
type Routes = HashMap<String, (Arc<Class>, u64)>;

impl Class {
    /// Creates a class whose heap is a part of `whole`.
    pub(super) fn within(whole: &Arc<HeapTotal>, is_half_full: &Arc<AtomicBool>) -> Arc<Self> {
        Arc::new(Self {
            published: Published::default(),
            total: whole.part(),
            is_half_full: Arc::clone(is_half_full),
            members: AtomicU64::new(0),
            started: AtomicU64::new(0),
            quiet_polls: AtomicU64::new(0),
            crowd_mark: Mutex::default(),
            forecasts: Mutex::default(),
            routes: Mutex::default(),
            #[cfg(feature = "tower")]
            overload: Mutex::default(),
        })
    }

    pub(crate) fn is_crowd(&self) -> bool {
        self.members.load(Relaxed) >= CROWD
    }

    pub(crate) fn note_poll(&self, is_near_forecast: bool) {
        let next = |polls: u64| if is_near_forecast { 0 } else { CROWD.min(polls + 1) };
        let change = |polls| Some(next(polls)).filter(|new| *new != polls);
        _ = self.quiet_polls.try_update(Relaxed, Relaxed, change);
    }

    /// Whether the forecast is the need of a rare poll.
    pub(super) fn rarely_grows(&self) -> bool {
        self.quiet_polls.load(Relaxed) >= CROWD
    }

    /// What identifies the class for the gate.
    pub(super) fn id(&self) -> usize {
        std::ptr::from_ref(self).addr()
    }

    pub(crate) fn forecasts(&self) -> MutexGuard<'_, Forecasts> {
        lock(&self.forecasts)
    }

    /// Changes the forecasts by what a task with an input of `size_bytes` has shown, and publishes
    /// the result. `matters` says whether a forecast of native memory is large enough to count.
    pub(super) fn learn<R>(
        &self,
        size_bytes: u64,
        matters: impl FnOnce(u64) -> bool,
        change: impl FnOnce(&mut Forecasts) -> R,
    ) -> R {
        let mut forecasts = self.forecasts();
        let result = change(&mut forecasts);
        let Published { outlooks, version, .. } = &self.published;
        version.store(version.load(Relaxed) + 1, Relaxed);
        if matters(forecasts.native.bytes(size_bytes)) {
            outlooks.iter().for_each(|outlook| outlook.store(0, Relaxed));
        } else if let Some(outlook) = outlooks.get(magnitude(size_bytes)) {
            let new = forecasts.outlook(size_bytes, self.members.load(Relaxed));
            outlook.store(new.map_or(0, |it| it.0), Relaxed);
        }
        result
    }

    /// A number that changes whenever the class [learns](Self::learn).
    pub(super) fn version(&self) -> u64 {
        self.published.version.load(Relaxed)
    }

    #[inline]
    pub(crate) fn outlook(&self, size_bytes: u64) -> Option<LightForecast> {
        let bits = self.published.outlooks.get(magnitude(size_bytes))?.load(Relaxed);
        (bits != 0).then_some(LightForecast(bits))
    }

    /// Returns true for one caller in each `interval_ns`.
    #[inline]
    pub(super) fn take_sample(&self, now_ns: u64, interval_ns: u64) -> bool {
        let next = |due_ns| (now_ns >= due_ns).then_some(now_ns + interval_ns);
        self.published.sample_ns.try_update(Relaxed, Relaxed, next).is_ok()
    }

    /// The class of a route of this kind, if the route has had a request.
    #[cfg(feature = "tower")]
    pub(crate) fn find_route(&self, name: &str) -> Option<Arc<Self>> {
        lock(&self.routes).get(name).map(|(route, _)| Arc::clone(route))
    }

    /// Finds or creates the class of a route of this kind.
    pub(crate) fn route(self: &Arc<Self>, name: &str) -> Arc<Self> {
        let mut routes = lock(&self.routes);
        if let Some((route, requests)) = routes.get_mut(name) {
            *requests += 1;
            return Arc::clone(route);
        }
        if routes.len() >= ROUTES_MAX {
            // Clients can make up paths, so routes have to be forgotten. Rarely requested routes
            // are forgotten first.
            routes.retain(|_, (route, requests)| {
                *requests /= 2;
                *requests > 0 || Arc::strong_count(route) > 1
            });
        }
        if routes.len() >= ROUTES_MAX {
            return Arc::clone(self);
        }
        let route = Self::within(&self.total, &self.is_half_full);
        Arc::clone(&routes.entry(name.to_owned()).or_insert((route, 1)).0)
    }

    /// The heap that a task of this class is expected to need if it has no input size. For a class
    /// with routes, it is the highest need of any route for a request without a body.
    pub(crate) fn learned_bytes(&self) -> Option<u64> {
        let routes = lock(&self.routes);
        let of_routes =
            routes.values().map(|(route, _)| route.forecasts().work.need(BODY_BYTES_MIN));
        let own = self.forecasts().work.need(0);
        of_routes.chain([own]).filter(|need| need.is_known).map(|need| need.bytes()).max()
    }
}
