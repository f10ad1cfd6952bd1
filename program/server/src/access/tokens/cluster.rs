//! The tokens of a cluster. Raft stores them as the cluster's settings, and `tripod token` changes
//! them through the socket of a member.

use std::path::Path;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{Role, TokenError, TokenSet};

/// The maximum length of the JSON text of a cluster's tokens. A request with a longer text is
/// refused. The limit is enough for 5,000 tokens.
const CHARS_MAX: usize = 1 << 20;

/// A change of the tokens of a cluster.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Replacement {
    /// The text that was read. If the cluster has another by now, nothing changes.
    #[schemars(length(max = CHARS_MAX))]
    pub(crate) old: String,
    /// The new text, as in the file `tokens.json`.
    #[schemars(length(max = CHARS_MAX))]
    pub(crate) new: String,
}

impl Replacement {
    /// Applies `change` to the tokens in the JSON text `old`. Returns the replacement, and the
    /// result of `change`.
    pub fn of<T>(
        old: String,
        change: impl Fn(&mut TokenSet) -> Result<T, TokenError>,
    ) -> Result<(Self, T), TokenError> {
        let mut tokens = serde_json::from_str(&old)?;
        let changed = change(&mut tokens)?;
        Ok((Self { old, new: serde_json::to_string(&tokens)? }, changed))
    }

    pub(crate) fn check(&self) -> serde_json::Result<()> {
        serde_json::from_str::<TokenSet>(&self.new).map(drop)
    }
}

/// The tokens of a single server as JSON, with `more` tokens that are named after their roles.
pub(crate) fn export(directory: &Path, more: &[(Role, String)]) -> Result<Vec<u8>, TokenError> {
    let mut stored = TokenSet::in_directory(directory)?;
    for (role, text) in more {
        stored.tokens.retain(|token| token.name != role.as_str());
        stored.insert(role.as_str(), &[*role], text);
    }
    Ok(serde_json::to_vec(&stored)?)
}
