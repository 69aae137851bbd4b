//! The files of the dashboard, a page for browsers. They are compiled into the server as they are in
//! `page/`, without a build step. `runtime/network/routes/dashboard.rs` serves them.

/// Pairs each name with the text of that file in `page/`.
macro_rules! embed {
    ($($name:literal,)*) => {
        &[$(($name, include_str!(concat!("page/", $name))),)*]
    };
}

/// The names and the texts of the files.
const FILES: &[(&str, &str)] = embed![
    "index.html",
    "style.css",
    "icon.svg",
    "api.js",
    "app.js",
    "bytes.js",
    "changes.js",
    "cluster.js",
    "diff.js",
    "dom.js",
    "edit.js",
    "key.js",
    "keys.js",
    "leases.js",
    "load.js",
    "locks.js",
    "store.js",
    "users.js",
    "value.js",
    "vendor/uPlot.iife.min.js",
    "vendor/uPlot.min.css",
    "vendor/LICENSE",
];

/// Returns the content type and the text of a file. The empty name stands for the page itself.
pub fn file(name: &str) -> Option<(&'static str, &'static str)> {
    let name = if name.is_empty() { "index.html" } else { name };
    let (_, text) = FILES.iter().find(|(known, _)| *known == name)?;
    let content_type = match name.rsplit('.').next() {
        Some("html") => "text/html; charset=utf-8",
        Some("css") => "text/css; charset=utf-8",
        Some("js") => "text/javascript; charset=utf-8",
        Some("svg") => "image/svg+xml",
        _ => "text/plain; charset=utf-8",
    };
    Some((content_type, text))
}

/// Returns the text of `settings.json`, from which the page reads which controls to show.
pub fn settings(shows_editing: bool) -> String {
    format!("{{\"editing\":{shows_editing}}}")
}

#[cfg(test)]
mod tests {
    use super::FILES;
    use std::collections::BTreeSet;
    use std::path::Path;

    #[test]
    fn every_file_of_the_page_is_embedded() {
        let page = Path::new(env!("CARGO_MANIFEST_DIR")).join("dashboard/page");
        let (mut directories, mut found) = (vec![page.clone()], BTreeSet::new());
        while let Some(directory) = directories.pop() {
            for entry in directory.read_dir().unwrap() {
                let path = entry.unwrap().path();
                let name = path.strip_prefix(&page).unwrap().to_str().unwrap();
                let is_for_tools =
                    name.starts_with('.') || name.ends_with(".d.ts") || name.contains("config.");
                match (is_for_tools, path.is_dir()) {
                    (true, _) => {}
                    (false, true) => directories.push(path),
                    (false, false) => found.extend([name.to_owned()]),
                }
            }
        }
        let embedded = FILES.iter().map(|(name, _)| (*name).to_owned());
        assert_eq!(found, embedded.collect());
    }
}
