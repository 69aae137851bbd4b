//! `--feature-gates` with etcd's names. As in etcd, an unknown name is refused.

use super::error::FlagError;
use super::settings::Feature;
use super::value::boolean;

/// A feature gate of etcd.
#[derive(Debug)]
struct Gate {
    name: &'static str,
    stage: &'static str,
    /// The gate's default in etcd.
    default: bool,
    /// Why the gate has no effect here: the feature is always there, or never. Empty if the gate
    /// has an effect.
    why: &'static str,
}

const fn alpha(name: &'static str, why: &'static str) -> Gate {
    Gate {
        name,
        stage: "ALPHA",
        default: false,
        why,
    }
}

const fn beta(name: &'static str, default: bool, why: &'static str) -> Gate {
    Gate {
        name,
        stage: "BETA",
        default,
        why,
    }
}

/// The gate for comparing a member's data with that of the others after its start.
pub const INITIAL_CORRUPT_CHECK: &str = "InitialCorruptCheck";

const GATES: &[Gate] = &[
    alpha("AllAlpha", "it only changes the other gates"),
    beta("AllBeta", false, "it only changes the other gates"),
    alpha(
        "CompactHashCheck",
        "--corrupt-check-time compares compacted data, too",
    ),
    alpha(INITIAL_CORRUPT_CHECK, ""),
    alpha(
        "LeaseCheckpoint",
        "the remaining time of leases is always recorded",
    ),
    alpha(
        "LeaseCheckpointPersist",
        "the remaining time of leases is always recorded",
    ),
    alpha("SetMemberLocalAddr", "quoin's members have no such setting"),
    alpha(
        "StopGRPCServiceOnDefrag",
        "defragmentation does not stop the server",
    ),
    beta(
        "TxnModeWriteWithSharedBuffer",
        true,
        "it tunes etcd's storage engine, and quoin has a different one",
    ),
    beta(
        "FastLeaseKeepAlive",
        true,
        "renewals never wait for the log here",
    ),
    alpha(
        "PriorityRequest",
        "expired leases are revoked regardless of other load",
    ),
];

/// A gate as set by the operator: its name, its value, and the reason if it has no effect.
pub type GateSetting = (&'static str, bool, &'static str);

/// Parses `Name=true,Other=false`.
pub fn read(value: &str) -> Result<Vec<GateSetting>, FlagError> {
    let mut found = Vec::new();
    for part in value.split(',').map(str::trim).filter(|p| !p.is_empty()) {
        let refuse = |why: String| Err(FlagError(format!("--feature-gates: {why}")));
        let Some((name, state)) = part.split_once('=') else {
            return refuse(format!("missing bool value for {part}"));
        };
        let Some(gate) = GATES.iter().find(|gate| gate.name == name.trim()) else {
            return refuse(format!("unrecognized feature gate: {}", name.trim()));
        };
        let Some(is_on) = boolean(state.trim()) else {
            return refuse(format!("'{part}' is neither true nor false"));
        };
        found.push((gate.name, is_on, gate.why));
    }
    Ok(found)
}

/// Returns every gate with its stage and its value. If the operator has set neither the gate nor
/// its whole stage, the value is etcd's default.
pub fn features(set: &[GateSetting]) -> Vec<Feature> {
    let asked = |name: &str| {
        let found = set.iter().rev().find(|(gate, ..)| *gate == name);
        found.map(|(_, is_on, _)| *is_on)
    };
    let feature = |gate: &Gate| {
        let of_stage = match gate.stage {
            "ALPHA" => "AllAlpha",
            _ => "AllBeta",
        };
        let is_on = asked(gate.name).or_else(|| asked(of_stage));
        (gate.name, gate.stage, is_on.unwrap_or(gate.default))
    };
    GATES.iter().map(feature).collect()
}

#[cfg(test)]
mod tests {
    use super::{features, read};

    #[test]
    fn known_gates_are_taken_and_others_refused() {
        let found = read("InitialCorruptCheck=true, LeaseCheckpoint=false").unwrap();
        assert_eq!(found.len(), 2);
        assert_eq!(read("").unwrap().len(), 0);
        let is_on = |value: &str, name: &str| {
            let features = features(&read(value).unwrap());
            let found = features.iter().find(|(known, ..)| *known == name);
            found.unwrap().2
        };
        assert!(!is_on("", "LeaseCheckpoint") && is_on("", "FastLeaseKeepAlive"));
        assert!(is_on("LeaseCheckpoint=true", "LeaseCheckpoint"));
        assert!(!is_on("AllBeta=false", "FastLeaseKeepAlive"));
        let one = "AllAlpha=true,LeaseCheckpoint=false";
        assert!(!is_on(one, "LeaseCheckpoint") && is_on(one, "PriorityRequest"));
        for (text, why) in [
            ("Nonsense=true", "unrecognized feature gate: Nonsense"),
            ("LeaseCheckpoint", "missing bool value"),
            ("LeaseCheckpoint=perhaps", "neither true nor false"),
        ] {
            let refused = read(text).unwrap_err();
            assert!(refused.0.contains(why), "{refused}");
        }
    }
}
