//! The differences between two texts. A release stores a text in this form if it mostly repeats that
//! of the previous release.
//!
//! | line | meaning |
//! |---|---|
//! | `-N TEXT` | line `N` of the old text is removed |
//! | `+N TEXT` | line `N` of the new text is added |

/// Returns the changes that turn `old` into `new`: first the removals, then the additions.
pub fn between(old: &[String], new: &[String]) -> Vec<String> {
    let (mut is_kept, mut added) = (vec![false; old.len()], Vec::new());
    // Kept lines must stay in their order, because some texts are sequences of calls.
    let mut next = 0;
    for (number, line) in (1..).zip(new) {
        match old[next..].iter().position(|it| it == line) {
            Some(skipped) => {
                is_kept[next + skipped] = true;
                next += skipped + 1;
            }
            None => added.push(format!("+{number} {line}")),
        }
    }
    let removed = (0..old.len()).filter(|at| !is_kept[*at]);
    let removed = removed.map(|at| format!("-{} {}", at + 1, old[at]));
    removed.chain(added).collect()
}

/// Returns the text that results from applying `changes` to `old`.
pub fn apply(old: Vec<String>, changes: &[String]) -> Vec<String> {
    let (mut lines, mut removed) = (old, 0);
    for change in changes {
        let (place, text) = change.split_once(' ').expect("a number and a text");
        let number: usize = place[1..].parse().expect("the number of a line");
        if place.starts_with('-') {
            let line = lines.remove(number - 1 - removed);
            assert_eq!(line, text, "the change {place} belongs to another text");
            removed += 1;
        } else {
            lines.insert(number - 1, text.to_owned());
        }
    }
    lines
}

#[test]
fn changes_restore_the_order_and_repetitions_of_lines() {
    let lines = |text: &str| Vec::from_iter(text.split(',').map(str::to_owned));
    assert_eq!(
        between(&lines("a,b,c"), &lines("a,c,d e")),
        ["-2 b", "+3 d e"]
    );
    let texts = ["a", "a,b,c", "c,b,a", "a,a,,b,a", "-1 a,+2 b, c"].map(lines);
    for old in &texts {
        for new in &texts {
            assert_eq!(&apply(old.clone(), &between(old, new)), new);
        }
    }
}
