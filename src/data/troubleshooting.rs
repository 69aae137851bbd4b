//! The page on troubleshooting. The program contains it, so that errors can refer to it wherever the
//! program runs.

/// The page; `quoin explain` prints its sections.
const PAGE: &str = include_str!("../../docs/operating/troubleshooting.md");

/// Returns each section's title and text.
fn sections() -> impl Iterator<Item = (&'static str, &'static str)> {
    let sections = PAGE.split("\n## ").skip(1);
    sections.filter_map(|section| section.split_once('\n'))
}

/// Returns whether the page has a section with exactly this title.
pub fn has_section(title: &str) -> bool {
    sections().any(|(known, _)| known == title)
}

/// Returns the section with this title, in upper or lower case. If there is none, returns the list
/// of titles.
pub fn explain(title: &str) -> String {
    let mut all = sections();
    match all.find(|(known, _)| known.eq_ignore_ascii_case(title)) {
        Some((title, text)) => format!("{title}\n\n{}\n", text.trim()),
        None => {
            let titles: String = sections()
                .map(|(title, _)| format!("  quoin explain '{title}'\n"))
                .collect();
            format!("Each of these commands explains a problem:\n\n{titles}")
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{explain, has_section};

    #[test]
    fn a_section_is_found_by_its_title() {
        assert!(has_section("The disk is full"));
        let text = explain("the DISK is full");
        assert!(text.starts_with("The disk is full\n\nA new member needs "));
        assert!(!text.contains("##") && !text.contains("A file has reached its size limit\n"));
        for unknown in ["", "The moon is full"] {
            assert!(explain(unknown).contains("\n  quoin explain 'The disk is full'\n"));
        }
    }
}
