//! Maps facade names to families.
//!
//! The recorder protects the registry with a lock. A thread uses the registry when a key is not in
//! its own cache.

use std::collections::HashMap;
use std::sync::Arc;

use super::versions::Key;
use super::{DEFAULT_HELP, Kind, Options, name};
use crate::collector::MetricsCollector;
use crate::counter::Counter;
use crate::definition::SeriesType;
use crate::error::LabelError;
use crate::gauge::Gauge;
use crate::histogram::Histogram;
use crate::metric::Metric;
use crate::series::{OwnedCell, SeriesRef, SeriesSet};
use crate::summary::Summary;

/// The most label names per family, to bound memory. More indicate a mistake, so a series with a
/// further name is refused.
const LABEL_NAMES_MAX: usize = 256;

/// Why a facade call was refused.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum FacadeRefusal {
    /// Another facade name maps to the same family name.
    Name,
    /// The name is already used with another type.
    Kind,
    /// A family that was registered outside of the facade uses the name, or has a line of that
    /// name.
    Taken,
    /// A label name occurs twice, two labels would be exported under the same name, or the family
    /// would have too many label names.
    Labels,
    /// The description came after the first series was created.
    Description,
    /// A family of gauges has reached its limit of series.
    Series,
}

impl FacadeRefusal {
    pub(super) const ALL: [Self; 6] =
        [Self::Name, Self::Kind, Self::Taken, Self::Labels, Self::Description, Self::Series];

    pub(super) fn as_str(self) -> &'static str {
        match self {
            Self::Name => "name",
            Self::Kind => "type",
            Self::Taken => "taken",
            Self::Labels => "labels",
            Self::Description => "description",
            Self::Series => "series",
        }
    }
}

#[derive(Debug, Default)]
pub(super) struct Registry {
    /// The type, description and family of each facade name.
    names: HashMap<String, Name>,
    /// Maps each family name to the facade name that it was converted from.
    origins: HashMap<String, String>,
}

#[derive(Debug)]
struct Name {
    kind: Kind,
    description: Option<Description>,
    family: Option<Family>,
}

#[derive(Debug, PartialEq)]
struct Description {
    /// The facade's name of the unit, such as `bytes`.
    unit: Option<&'static str>,
    text: String,
}

#[derive(Debug)]
struct Family {
    set: Arc<SeriesSet>,
    /// Maps each exported label name to the facade's label name that it was converted from.
    labels: HashMap<String, String>,
}

impl Registry {
    /// Stores a description until the first series is created; the newest one applies.
    pub(super) fn describe(
        &mut self,
        kind: Kind,
        name: &str,
        unit: Option<&'static str>,
        text: &str,
    ) -> Result<(), FacadeRefusal> {
        let empty = Name { kind, description: None, family: None };
        let known = self.names.entry(name.to_owned()).or_insert(empty);
        if known.kind != kind {
            return Err(FacadeRefusal::Kind);
        }
        let description = Some(Description { unit, text: text.to_owned() });
        if known.family.is_some() && known.description != description {
            return Err(FacadeRefusal::Description);
        }
        known.description = description;
        Ok(())
    }

    /// Finds or creates the series of a key.
    pub(super) fn find(
        &mut self,
        collector: &MetricsCollector,
        options: &Options,
        kind: Kind,
        key: &impl Key,
    ) -> Result<(SeriesRef, OwnedCell), FacadeRefusal> {
        let family = self.family(collector, options, kind, key.name())?;
        let mut pairs = Vec::new();
        for (label, value) in key.labels() {
            let name = name::label_name(label, collector.constant_labels());
            pairs.push((family.own_label(name, label)?, value));
        }
        // Sorted, so that the order in the macro does not matter.
        pairs.sort_unstable();
        if pairs.windows(2).any(|two| two[0].0 == two[1].0) {
            return Err(FacadeRefusal::Labels);
        }
        let pairs: Vec<(&str, &str)> =
            pairs.iter().map(|(name, value)| (&**name, *value)).collect();
        family.set.hold_pairs(&pairs).map_err(|error| match error {
            LabelError::TooManySeries { .. } => FacadeRefusal::Series,
            _ => FacadeRefusal::Taken,
        })
    }

    fn family(
        &mut self,
        collector: &MetricsCollector,
        options: &Options,
        kind: Kind,
        name: &str,
    ) -> Result<&mut Family, FacadeRefusal> {
        let empty = Name { kind, description: None, family: None };
        let known = self.names.entry(name.to_owned()).or_insert(empty);
        if known.kind != kind {
            return Err(FacadeRefusal::Kind);
        }
        if known.family.is_none() {
            let own = name::family_name(kind, name);
            if self.origins.get(&own).is_some_and(|origin| origin != name) {
                return Err(FacadeRefusal::Name);
            }
            let (help, unit) = help_and_unit(known.description.as_ref(), &own);
            let shape = options.shape(kind, name);
            let set = register(collector, options, own.clone(), help, unit, shape)?;
            self.origins.insert(own, name.to_owned());
            known.family = Some(Family { set, labels: HashMap::new() });
        }
        known.family.as_mut().ok_or(FacadeRefusal::Taken)
    }
}

impl Family {
    /// Reserves the exported label `name` for the facade's label `facade_name`. Fails if another
    /// facade label has that name, or if the family has too many label names.
    fn own_label(&mut self, name: String, facade_name: &str) -> Result<String, FacadeRefusal> {
        match self.labels.get(&name) {
            Some(owner) if owner == facade_name => Ok(name),
            Some(_) => Err(FacadeRefusal::Labels),
            None if self.labels.len() >= LABEL_NAMES_MAX => Err(FacadeRefusal::Labels),
            None => {
                self.labels.insert(name.clone(), facade_name.to_owned());
                Ok(name)
            }
        }
    }
}

/// Returns the help text and the unit of a family. If the name does not end in the unit, the unit
/// goes into the help text instead.
fn help_and_unit(description: Option<&Description>, name: &str) -> (String, Option<String>) {
    let text = description.map_or("", |description| description.text.trim());
    let mut help = if text.is_empty() { DEFAULT_HELP } else { text }.to_owned();
    let unit = description.and_then(|description| description.unit);
    let Some(unit) = unit.filter(|unit| *unit != "count") else {
        return (help, None);
    };
    let subject = name.trim_suffix("_total").strip_suffix(unit);
    if subject.is_some_and(|subject| subject.len() > 1 && subject.ends_with('_')) {
        return (help, Some(unit.to_owned()));
    }
    help.push_str(&format!(" (Unit: {}.)", unit.replace('_', " ")));
    (help, None)
}

fn register(
    collector: &MetricsCollector,
    options: &Options,
    name: String,
    help: String,
    unit: Option<String>,
    shape: SeriesType,
) -> Result<Arc<SeriesSet>, FacadeRefusal> {
    fn by<M: Metric>(
        collector: &MetricsCollector,
        definition: crate::definition::Definition,
    ) -> Result<Arc<SeriesSet>, FacadeRefusal> {
        collector.register::<M>(definition).map_err(|_| FacadeRefusal::Taken)
    }
    let register = match shape {
        SeriesType::Counter | SeriesType::FloatCounter => by::<Counter>,
        SeriesType::Gauge => by::<Gauge>,
        SeriesType::Classic(_) | SeriesType::Exponential(_) => by::<Histogram>,
        SeriesType::Summary(_) => by::<Summary>,
    };
    register(collector, options.definition(name, help, unit, shape))
}
