//! Variables of the older optimiser of model calls, for the keys that mean the same.

use super::environment::Environment;
use super::error::{ConfigError, Place};
use super::node::Node;
use super::{ModeBounds, Modes};

/// First characters of all of them.
pub(super) const PREFIX: &str = "MAISD_";

/// The kind of value that a variable has.
#[derive(Clone, Copy)]
enum Value {
    /// As the key takes it.
    Same,
    /// A share from 0 to 1, or in percent.
    Percent,
    /// Hours.
    Hours,
}

/// Their names after the prefix, and the paths of the keys.
const KEYS: [(&str, &[&str], Value); 11] = [
    ("ENABLE_INTELLIGENT_CACHING", &["llm", "cache"], Value::Same),
    ("ENABLE_REQUEST_DEDUPLICATION", &["llm", "deduplication"], Value::Same),
    ("ENABLE_SMART_RETRIES", &["llm", "retries"], Value::Same),
    ("CACHE_SIZE_MB", &["llm", "cache_mb"], Value::Same),
    ("MAX_CACHE_ENTRIES", &["llm", "cache_entries"], Value::Same),
    ("DEDUP_WINDOW_SECONDS", &["llm", "deduplication_window"], Value::Same),
    ("STATS_RETENTION_HOURS", &["llm", "retention"], Value::Hours),
    ("EMERGENCY_ERROR_RATE_THRESHOLD", &["modes", "emergency", "error_rate"], Value::Percent),
    ("REDUCED_ERROR_RATE_THRESHOLD", &["modes", "reduced", "error_rate"], Value::Percent),
    ("EMERGENCY_ERROR_COUNT_THRESHOLD", &["modes", "emergency", "errors"], Value::Same),
    ("REDUCED_ERROR_COUNT_THRESHOLD", &["modes", "reduced", "errors"], Value::Same),
];

/// True if a key means the same as this variable.
pub(super) fn is_known(name: &str) -> bool {
    name.strip_prefix(PREFIX).is_some_and(|rest| KEYS.iter().any(|(known, ..)| *known == rest))
}

/// Sets what they say.
///
/// # Errors
/// A section that is no map, or a figure that is none.
pub(super) fn set_keys(environment: &Environment, tree: &mut Node) -> Result<(), ConfigError> {
    for (rest, path, kind) in KEYS {
        let name = format!("{PREFIX}{rest}");
        let Some(text) = environment.value(&name).map(str::trim) else { continue };
        let place = Place::Variable(name.as_str().into());
        let text = match kind {
            Value::Same => text.to_lowercase(),
            Value::Hours => format!("{text}h"),
            Value::Percent => {
                let share: f64 = text.parse().map_err(|_| ConfigError::new(place.clone(), "must be a number"))?;
                (if share <= 1.0 { share * 100.0 } else { share }).to_string()
            }
        };

        // Bounds of a mode are written whole, or not at all.
        let modes = Modes::default();
        for (mode, bounds) in [("reduced", modes.reduced), ("emergency", modes.emergency)] {
            if path.contains(&mode) && tree.at(&path[..2]).is_none() {
                let ModeBounds { error_rate, errors, lasts } = bounds;
                let text = format!("{{error_rate: {error_rate}, errors: {errors}, for: {}s}}", lasts.as_secs());
                let whole = tree.set(&path[..2], Node::unparsed(Place::Default, text));
                whole.map_err(|error| ConfigError::of_key(place.clone(), error))?;
            }
        }
        let node = Node::unparsed(place.clone(), text);
        tree.set(path, node).map_err(|error| ConfigError::of_key(place, error))?;
    }
    Ok(())
}
