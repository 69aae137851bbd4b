//! Flags that have a second name, which the help and the manual leave out.

use super::error::FlagError;
use super::flags::{FLAGS, Flag, GivenFlag, Support, ValueType};
use super::value::boolean;

/// Returns the flag that an alias stands for. Any other flag is returned as it is.
pub fn resolve(flag: &'static Flag) -> &'static Flag {
    let Support::Alias(name) = flag.support else {
        return flag;
    };
    let target = FLAGS.iter().find(|target| target.name == name);
    target.expect("a test checks the aliases")
}

/// Refuses different values for a flag and its alias. All of `given` comes from one source, and
/// `display` spells a name as that source does.
pub fn check_conflicts(given: &[GivenFlag], display: fn(&str) -> String) -> Result<(), FlagError> {
    // If a name is repeated, its last value counts.
    let last = |name| given.iter().rfind(|(flag, _)| flag.name == name);
    for (alias, _) in given {
        if let Support::Alias(name) = alias.support
            && let Some((_, value)) = last(name)
            && let Some((_, alias_value)) = last(alias.name)
            && !is_same(alias.value_type, value, alias_value)
        {
            return Err(FlagError(format!(
                "{} and its alias {} have different values; set only one of them",
                display(name),
                display(alias.name)
            )));
        }
    }
    Ok(())
}

fn is_same(value_type: ValueType, first: &str, second: &str) -> bool {
    match value_type {
        ValueType::Bool => boolean(first) == boolean(second),
        _ => first == second,
    }
}
