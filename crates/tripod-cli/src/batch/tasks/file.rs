//! Reads task files.

pub(crate) mod command;
pub(crate) mod dotenv;
pub(crate) mod hint;
pub(crate) mod matrix;
pub(crate) mod object;
pub(crate) mod order;
pub(crate) mod preamble;
pub(crate) mod ready;
pub(crate) mod reference;
pub(crate) mod source;
pub(crate) mod syntax;
pub(crate) mod task;
pub(crate) mod value;
pub(crate) mod vars;

/// The maximum number of errors to print.
pub(crate) const PROBLEMS_MAX: usize = 50;

/// Suggests the most similar of `names`, or lists them.
fn suggest<'a>(name: &str, names: impl IntoIterator<Item = &'a str>) -> String {
    const ALIKE: f64 = 0.7;
    const LISTED_MAX: usize = 20;
    let names: Vec<&str> = names.into_iter().collect();
    let alike = names.iter().map(|known| (strsim::jaro(name, known), known));
    let nearest = alike.filter(|(alike, _)| *alike > ALIKE).max_by(|(a, _), (b, _)| a.total_cmp(b));
    match nearest {
        Some((_, nearest)) => format!("did you mean `{nearest}`?"),
        None if names.len() > LISTED_MAX => format!("the file has {} others", names.len()),
        None => format!("there are: {}", names.join(", ")),
    }
}
