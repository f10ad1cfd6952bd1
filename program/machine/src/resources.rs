//! Resources with names, such as `gpu` or `licence`: which resources exist, and which units a
//! command uses.
//!
//! A resource consists of numbered units, and a unit belongs to one command at a time. The commands
//! nested in that command can divide its units among themselves in the same way, one level deeper.
//! A lock is a resource with one unit, which needs no settings.

use std::collections::BTreeMap;
use std::env;
use std::ffi::OsString;
use std::fmt;
use std::str::FromStr;

/// The maximum number of units of a resource, which is the number of bits in [`Use::units`]. A
/// request for more is refused.
pub(crate) const UNITS_MAX: usize = 64;
const NAME_BYTES_MAX: usize = 16;
/// The prefix of every lock's name. No resource in the settings can have this prefix.
const LOCK: &str = "lock:";
pub(crate) const CUDA: &str = "CUDA_VISIBLE_DEVICES";

/// Why a command cannot ask for a resource.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ResourceError {
    #[error("{0:?} is not a resource name; write up to {NAME_BYTES_MAX} letters, digits or _")]
    InvalidName(String),
    #[error("write {0}=N, with N from 1 to {UNITS_MAX}")]
    InvalidCount(Name),
    #[error("a lock needs a name")]
    UnnamedLock,
    #[error("a command can use at most {} resources and locks", Uses::MAX)]
    TooMany,
    #[error(
        "the settings have no resource `{0}`; say how many there are, such as `{0} = 2` under [share.resources] in \
         ~/.config/tripod/config.toml"
    )]
    Unknown(Name),
    #[error(
        "Slurm hands out the GPUs of this machine, and has given none to this job; ask for one with --gres=gpu:1"
    )]
    NoGpuInJob,
    #[error("{name}={count} can never be free: {limited_by} {units}")]
    TooFew { name: Name, count: u8, limited_by: &'static str, units: u32 },
}

/// The name of a resource, in lower case, filled up with zeros.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Name(pub(crate) [u8; NAME_BYTES_MAX]);

impl Name {
    pub(crate) fn parse(text: &str) -> Result<Self, ResourceError> {
        let is_plain = text.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_');
        if text.is_empty() || text.len() > NAME_BYTES_MAX || !is_plain {
            return Err(ResourceError::InvalidName(text.to_owned()));
        }
        let mut name = Self::default();
        name.0[..text.len()].copy_from_slice(text.to_ascii_lowercase().as_bytes());
        Ok(name)
    }

    /// The name of the lock that the user calls `text`. A text that is too long or has unusual
    /// characters is shortened, and ends with its checksum.
    fn of_lock(text: &str) -> Self {
        let is_plain = |letter: &char| letter.is_ascii_alphanumeric() || "_-./".contains(*letter);
        let mut full = format!("{LOCK}{text}");
        if full.len() > NAME_BYTES_MAX || !text.chars().all(|letter| is_plain(&letter)) {
            let start: String = text.chars().filter(is_plain).take(4).collect();
            full = format!("{LOCK}{start}~{:06x}", crc32c::crc32c(text.as_bytes()) >> 8);
        }
        let mut name = Self::default();
        name.0[..full.len()].copy_from_slice(full.as_bytes());
        name
    }

    /// The names of the two environment variables that tell a command its units, and the nesting
    /// depth at which it holds them.
    fn variables(self) -> [String; 2] {
        let name = if self.is_lock() {
            format!("LOCK_{:032X}", u128::from_be_bytes(self.0))
        } else {
            self.to_string().to_uppercase()
        };
        ["USING", "SHARED"].map(|word| format!("TRIPOD_{word}_{name}"))
    }

    pub(crate) fn is_lock(self) -> bool {
        self.0.starts_with(LOCK.as_bytes())
    }

    fn is_gpu(self) -> bool {
        self.0.starts_with(b"gpu\0")
    }
}

impl fmt::Display for Name {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let len = self.0.iter().position(|byte| *byte == 0).unwrap_or(NAME_BYTES_MAX);
        self.0[..len].escape_ascii().fmt(f)
    }
}

/// A request for units of a resource, written as `gpu=2`, or as `gpu` for one unit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ResourceRequest {
    name: Name,
    count: u8,
}

impl ResourceRequest {
    /// Asks for the lock with this name, which may be any text.
    pub fn lock(name: &str) -> Result<Self, ResourceError> {
        if name.is_empty() {
            return Err(ResourceError::UnnamedLock);
        }
        Ok(Self { name: Name::of_lock(name), count: 1 })
    }

    /// The number of GPUs, if this is a request for GPUs.
    pub fn gpus(&self) -> Option<u8> {
        self.name.is_gpu().then_some(self.count)
    }
}

impl fmt::Display for ResourceRequest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}={}", self.name, self.count)
    }
}

impl FromStr for ResourceRequest {
    type Err = ResourceError;

    fn from_str(text: &str) -> Result<Self, ResourceError> {
        let (name, count) = text.split_once('=').unwrap_or((text, "1"));
        let name = Name::parse(name.trim())?;
        let count = count
            .trim()
            .parse()
            .ok()
            .filter(|count| (1..=UNITS_MAX).contains(&usize::from(*count)));
        let count = count.ok_or(ResourceError::InvalidCount(name))?;
        Ok(Self { name, count })
    }
}

/// A command's part of a resource; unused if `count` is 0.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Use {
    pub name: Name,
    pub count: u8,
    /// How many enclosing commands hold the units as well.
    pub depth: u8,
    /// A bit for each unit that the command could get.
    pub pool: u64,
    /// A bit for each unit that the command holds.
    pub units: u64,
}

impl Use {
    /// Identifies the resource and the nesting depth. Uses with the same key compete for units.
    pub(crate) fn key(&self) -> (Name, u8) {
        (self.name, self.depth)
    }

    /// The lowest units that are not `taken`, if there are enough.
    pub(crate) fn choose(&self, taken: u64) -> Option<u64> {
        let free =
            (0..UNITS_MAX).map(|unit| 1 << unit).filter(|unit| self.pool & !taken & unit != 0);
        let units: u64 = free.take(self.count.into()).sum();
        (units.count_ones() == u32::from(self.count)).then_some(units)
    }
}

/// All resources that a command uses.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Uses(pub(crate) [Use; Self::MAX]);

impl Uses {
    pub(crate) const MAX: usize = 4;

    pub fn iter(&self) -> impl Iterator<Item = &Use> {
        self.0.iter().filter(|used| used.count > 0)
    }

    pub fn is_empty(&self) -> bool {
        self.iter().next().is_none()
    }

    /// The name of a requested resource of which the `others` leave too few units, if any.
    pub fn lacking_beside<'a>(&self, others: impl Iterator<Item = &'a Self>) -> Option<Name> {
        let held: Vec<&Use> = others.flat_map(Self::iter).collect();
        let taken = |wanted: &Use| {
            held.iter().filter(|it| it.key() == wanted.key()).fold(0, |all, it| all | it.units)
        };
        self.iter().find(|wanted| wanted.choose(taken(wanted)).is_none()).map(|it| it.name)
    }

    /// The same request, without units.
    pub(crate) fn released(self) -> Self {
        Self(self.0.map(|used| Use { units: 0, ..used }))
    }
}

/// The resources of the machine: the names of the units of each resource.
#[derive(Debug, Default, Clone, PartialEq, Eq)]
pub struct Resources(pub(crate) BTreeMap<Name, Vec<String>>);

impl Resources {
    /// Makes the GPUs of a Slurm job, with these `numbers` and `names`, the units of `gpu`. If the
    /// settings list GPUs, only the listed ones stay.
    ///
    /// Slurm may call the first GPU of every job `0`. So a unit's position, by which the ledger
    /// knows it, is the GPU's number on the machine.
    pub(crate) fn adopt_gpus(&mut self, numbers: Vec<usize>, names: &str) {
        let gpu = Name::parse("gpu").expect("the name is valid");
        let names = Vec::from_iter(names.split(',').map(|name| name.trim().to_owned()));
        if names.len() != numbers.len() || numbers.iter().any(|number| *number >= UNITS_MAX) {
            // The user or an enclosing command has changed the variable.
            self.0.entry(gpu).or_insert_with(|| names.into_iter().take(UNITS_MAX).collect());
            return;
        }
        let mut units = vec![String::new(); numbers.iter().max().map_or(0, |last| last + 1)];
        for (number, name) in numbers.into_iter().zip(names) {
            if self.0.get(&gpu).is_none_or(|listed| listed.contains(&name)) {
                units[number] = name;
            }
        }
        self.0.insert(gpu, units);
    }

    /// Checks requests against the resources of the machine. If two requests name the same
    /// resource, the last one counts.
    pub(crate) fn uses(
        &self,
        requests: &[ResourceRequest],
        is_nested: bool,
    ) -> Result<Uses, ResourceError> {
        let counts: BTreeMap<Name, u8> = requests.iter().map(|it| (it.name, it.count)).collect();
        if counts.len() > Uses::MAX {
            return Err(ResourceError::TooMany);
        }
        let mut uses = Uses::default();
        for (used, (name, count)) in uses.0.iter_mut().zip(counts) {
            let [list, depth] =
                name.variables().map(|variable| env::var(variable).ok().filter(|_| is_nested));
            let depth =
                depth.and_then(|depth| depth.parse::<u8>().ok()?.checked_add(1)).unwrap_or(0);
            if name.is_lock() {
                *used = Use { name, count, depth, pool: 1, units: 0 };
                continue;
            }
            let Some(units) = self.0.get(&name) else {
                return Err(ResourceError::Unknown(name));
            };
            let (list, limited_by) = match (list, env::var(CUDA).ok().filter(|_| name.is_gpu())) {
                (Some(list), _) => (Some(list), "the command around this one has"),
                (None, Some(list)) => {
                    (Some(list), "of those in the settings, CUDA_VISIBLE_DEVICES has")
                }
                (None, None) => (None, "the settings have"),
            };
            let is_allowed = |unit: &String| {
                list.as_ref().is_none_or(|list| list.split(',').any(|name| name.trim() == unit))
            };
            let pool: u64 = units
                .iter()
                .enumerate()
                .filter(|(_, unit)| is_allowed(unit))
                .map(|(at, _)| 1 << at)
                .sum();
            if u32::from(count) > pool.count_ones() {
                return Err(ResourceError::TooFew {
                    name,
                    count,
                    limited_by,
                    units: pool.count_ones(),
                });
            }
            *used = Use { name, count, depth, pool, units: 0 };
        }
        Ok(uses)
    }

    /// The variables that tell a command which units it has.
    pub(crate) fn variables(&self, uses: &Uses) -> Vec<(OsString, OsString)> {
        let mut variables = Vec::new();
        for used in uses.iter() {
            let all = self.0.get(&used.name).into_iter().flatten().enumerate();
            let own = all.filter(|(unit, _)| used.units >> unit & 1 == 1);
            let list = own.map(|(_, name)| name.as_str()).collect::<Vec<_>>().join(",");
            if used.name.is_gpu() {
                variables.push((CUDA.into(), list.clone().into()));
            }
            let values = [list, used.depth.to_string()].map(OsString::from);
            let both = used.name.variables().map(OsString::from).into_iter().zip(values);
            // The unit of a lock has no name, so a lock gets only the variable for the depth.
            variables.extend(both.skip(usize::from(used.name.is_lock())));
        }
        variables
    }

    /// Each resource, and how many units it has.
    pub fn totals(&self) -> impl Iterator<Item = (Name, usize)> {
        self.0
            .iter()
            .map(|(name, units)| (*name, units.iter().filter(|unit| !unit.is_empty()).count()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn two_jobs_whose_first_gpu_has_the_same_name_do_not_compete_for_it() {
        let units = |listed: &[&str], numbers: &[usize], names| {
            let listed = Vec::from_iter(listed.iter().map(|name| name.to_string()));
            let gpu = Name::parse("gpu").unwrap();
            let mut resources =
                Resources((!listed.is_empty()).then_some((gpu, listed)).into_iter().collect());
            resources.adopt_gpus(numbers.to_vec(), names);
            resources.0[&gpu].join(",")
        };
        assert_eq!([units(&[], &[0], "0"), units(&[], &[2, 3], "0,1")], ["0", ",,0,1"]);
        assert_eq!(units(&["1"], &[0, 1], "0,1"), ",1", "the settings leave one out");
        assert_eq!(units(&[], &[0, 1], "1"), "1", "the user has left one out");
    }
}
