//! `--rows page`: selects the parts of the performance page, and fits them into a time limit.
//!
//! The results are printed and saved after each part. A failed row does not end the run; to repeat its part,
//! name another `--json` file, because that is overwritten. A running part is never interrupted.
//!
//! To save time, the page waits at most 6 s for a steady disk, runs sustained loads for at least 40 s and the
//! volume's load for at least 30 s, and does not try etcd's own load tool. Its peer `Rust client` is quoin
//! under the same load from the client library, with sessions: 50 clients with 32 tasks each, on one thread.
//! In the JSON, `sides` has every figure of each side, with its CPU time by kind of thread and the steps of a
//! sweep.

mod parts;

use std::time::Duration;

pub use parts::Part;

/// Returns the parts with these names; none if the names are those of ordinary rows.
pub fn select(names: &[&str]) -> Result<Vec<Part>, String> {
    if !names.iter().any(|name| name.starts_with("page")) {
        return Ok(Vec::new());
    }
    let mut parts = parts::all();
    let known = Vec::from_iter(parts.iter().map(|part| part.name));
    if let Some(name) = names
        .iter()
        .find(|it| **it != "page" && !known.contains(it))
    {
        return Err(format!(
            "--rows {name}: the page runs without other rows; choose page, or from {}",
            known.join(", ")
        ));
    }
    parts.retain(|part| names.contains(&"page") || names.contains(&part.name));
    Ok(parts)
}

/// Returns the most rounds of `part` that leave time for one round of each later part, or else one.
/// Returns 0 if not even that one fits.
pub fn rounds_within(left: Duration, part: &Part, later: &[Part]) -> usize {
    let one_round = |part: &Part| part.cost.0 + part.cost.1;
    let Some(left) = left.as_secs().checked_sub(one_round(part)) else {
        return 0;
    };
    let spare = left.saturating_sub(later.iter().map(one_round).sum());
    part.rounds.min(1 + (spare / part.cost.1) as usize)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::load::Side;

    #[test]
    fn the_page_needs_no_release_and_runs_alone() {
        for row in select(&["page"]).unwrap().iter().flat_map(|it| &it.rows) {
            assert!(row.sides().all(|it| it != Side::Release), "{}", row.name);
        }
        assert_eq!(select(&["page-sweep"]).unwrap().len(), 1);
        assert!(select(&["pods"]).unwrap().is_empty());
        assert!(select(&["page", "pods"]).is_err() && select(&["page-x"]).is_err());
    }

    #[test]
    fn rounds_are_dropped_before_parts() {
        let part = || Part {
            name: "",
            rounds: 3,
            seconds: 1,
            cost: (10, 20),
            rows: Vec::new(),
        };
        let rounds = |left| rounds_within(Duration::from_secs(left), &part(), &[part()]);
        assert_eq!([999, 100, 99, 60, 30, 29].map(rounds), [3, 3, 2, 1, 1, 0]);
    }
}
