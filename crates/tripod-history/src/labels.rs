//! The labels of a series.

/// The label with the name of a metric, as in the Prometheus data model.
pub const NAME_LABEL: &str = "__name__";

/// The labels of a series, sorted by name, without duplicates and empty values.
///
/// The name of the metric is the label [`NAME_LABEL`]. As in the Prometheus data model, an empty
/// value is equivalent to a missing label.
///
/// # Examples
/// ```
/// # use tripod_history::Labels;
/// let labels = Labels::new([("job", "api"), ("__name__", "up"), ("zone", "")]);
/// assert_eq!(labels.get("job"), Some("api"));
/// assert_eq!(labels.iter().count(), 2);
/// assert_eq!(labels.to_string(), r#"up{job="api"}"#);
/// ```
#[derive(Debug, Clone, PartialEq, Eq, Hash, PartialOrd, Ord, Default)]
pub struct Labels(Box<[(Box<str>, Box<str>)]>);

impl Labels {
    /// Creates a label set, sorted by name. If a name occurs several times, its last value applies.
    pub fn new<N: Into<Box<str>>, V: Into<Box<str>>>(
        labels: impl IntoIterator<Item = (N, V)>,
    ) -> Self {
        let mut by_name = std::collections::BTreeMap::new();
        for (name, value) in labels {
            by_name.insert(name.into(), value.into());
        }
        Self(by_name.into_iter().filter(|(_, value)| !value.is_empty()).collect())
    }

    /// Returns the value of a label.
    #[must_use]
    pub fn get(&self, name: &str) -> Option<&str> {
        let place = self.0.binary_search_by(|(own, _)| (**own).cmp(name)).ok()?;
        Some(&self.0[place].1)
    }

    /// Returns the name of the metric. Computed series may have none.
    #[must_use]
    pub(crate) fn name(&self) -> Option<&str> {
        self.get(NAME_LABEL)
    }

    /// Iterates over names and values, sorted by name.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = (&str, &str)> {
        self.0.iter().map(|(name, value)| (&**name, &**value))
    }

    /// Whether there are no labels at all.
    #[must_use]
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Estimates the memory of these labels when they are stored in an `Arc`.
    pub(crate) fn memory_bytes(&self) -> usize {
        const ALLOCATION_BYTES: usize = 32;
        let text = |text: &str| size_of::<Box<str>>() + ALLOCATION_BYTES + text.len();
        let pairs: usize = self.iter().map(|(name, value)| text(name) + text(value)).sum();
        size_of::<Self>() + 2 * ALLOCATION_BYTES + pairs
    }
}

/// Formats the labels in PromQL syntax: `name{label="value"}`, with escaped values.
impl std::fmt::Display for Labels {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(self.name().unwrap_or_default())?;
        let mut open = false;
        for (name, value) in self.iter().filter(|(name, _)| *name != NAME_LABEL) {
            write!(f, "{}{name}={value:?}", if open { ',' } else { '{' })?;
            open = true;
        }
        if open || self.is_empty() { f.write_str(if open { "}" } else { "{}" }) } else { Ok(()) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn labels_are_the_same_in_any_order_and_without_empty_ones() {
        let one = Labels::new([("a", "1"), ("b", "2"), ("c", "")]);
        assert_eq!(one, Labels::new([("b", "2"), ("a", "1")]));
        assert_ne!(Labels::new([("x", "ab"), ("y", "c")]), Labels::new([("x", "a"), ("y", "bc")]));
        assert_eq!(one.get("c"), None);
        assert_eq!(Labels::default().to_string(), "{}");
    }
}
