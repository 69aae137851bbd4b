//! Finds the name that was probably meant.

/// Returns the known name that is most similar to `name`, if any is similar.
pub fn nearest<'k>(name: &str, known: impl Iterator<Item = &'k str>) -> Option<&'k str> {
    // A name that is much too long resembles none, and comparing it would only take time.
    let (distance, known) = known
        .filter(|_| name.len() <= 64)
        .map(|known| (edit_distance(name, known), known))
        .min()?;
    (distance <= name.len().max(3) / 3).then_some(known)
}

/// Returns how many letters of `a` must be inserted, deleted, replaced, or swapped with the next
/// one to get `b`.
pub fn edit_distance(a: &str, b: &str) -> usize {
    let (a, b): (Vec<char>, Vec<char>) = (a.chars().collect(), b.chars().collect());
    // The distance between the first `i` letters of `a` and the first `j` letters of `b`.
    let mut distances = vec![vec![0; b.len() + 1]; a.len() + 1];
    for i in 0..=a.len() {
        for j in 0..=b.len() {
            distances[i][j] = if i == 0 || j == 0 {
                i + j
            } else {
                let replaced = distances[i - 1][j - 1] + usize::from(a[i - 1] != b[j - 1]);
                let moved = distances[i - 1][j].min(distances[i][j - 1]) + 1;
                let exchanged = i > 1 && j > 1 && a[i - 1] == b[j - 2] && a[i - 2] == b[j - 1];
                if exchanged {
                    replaced.min(moved).min(distances[i - 2][j - 2] + 1)
                } else {
                    replaced.min(moved)
                }
            };
        }
    }
    distances[a.len()][b.len()]
}

#[cfg(test)]
mod tests {
    use super::edit_distance;

    #[test]
    fn edit_distance_counts_single_changes() {
        assert_eq!(edit_distance("", "abc"), 3);
        assert_eq!(edit_distance("kitten", "sitting"), 3);
        assert_eq!(edit_distance("same", "same"), 0);
        assert_eq!(edit_distance("nmae", "name"), 1);
    }
}
