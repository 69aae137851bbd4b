//! Checks which module may use which.

use super::imports::imports;
use super::{is_test_file, product_code, report, sources};

/// For each module of a crate (a folder or file), the modules of that crate that it may use.
type Directions = [(&'static str, &'static [&'static str])];

const MAY_USE: &Directions = &[
    ("api", &[]),
    ("limits", &[]),
    ("rng", &[]),
    ("wire", &["api"]),
    ("etcd", &["api"]),
    ("sync", &[]),
    ("dns", &[]),
    ("dashboard", &[]),
    ("transport", &["etcd"]),
    ("pem", &[]),
    ("tls", &["pem", "sync", "transport"]),
    ("client", &["wire", "api", "sync", "transport", "tls"]),
    ("propose", &["wire", "api", "limits"]),
    ("consensus", &["etcd", "limits", "rng", "propose"]),
    ("auth", &["api", "etcd", "limits", "pem"]),
    ("audit", &["api", "auth", "etcd", "limits"]),
    (
        "apply",
        &["wire", "etcd", "api", "limits", "propose", "auth", "audit"],
    ),
    ("etcd_file", &["etcd", "limits", "auth", "apply"]),
    ("lease", &["api", "limits"]),
    ("watch", &["api", "limits", "rng"]),
    (
        "node",
        &[
            "wire",
            "etcd",
            "api",
            "limits",
            "rng",
            "propose",
            "consensus",
            "auth",
            "audit",
            "apply",
            "etcd_file",
            "lease",
            "watch",
        ],
    ),
    ("rotation", &[]),
    ("log_file", &["rotation"]),
    ("logger", &["etcd", "limits", "sync", "log_file"]),
    ("version", &["etcd"]),
    ("troubleshooting", &[]),
    ("start_error", &["apply", "troubleshooting"]),
    ("audit_files", &["audit", "limits", "rotation"]),
    (
        "config",
        &["etcd", "limits", "auth", "node", "log_file", "logger"],
    ),
    (
        "data_dir",
        &[
            "etcd",
            "limits",
            "sync",
            "propose",
            "consensus",
            "auth",
            "apply",
            "etcd_file",
            "node",
            "start_error",
        ],
    ),
    (
        "runtime",
        &[
            "wire",
            "etcd",
            "api",
            "limits",
            "rng",
            "propose",
            "consensus",
            "auth",
            "audit",
            "apply",
            "etcd_file",
            "watch",
            "node",
            "sync",
            "dns",
            "dashboard",
            "transport",
            "tls",
            "rotation",
            "logger",
            "version",
            "start_error",
            "audit_files",
            "config",
            "data_dir",
        ],
    ),
];

/// The modules of the storage crate, each with those that it may use.
const STORAGE_MAY_USE: &Directions = &[
    ("disk", &[]),
    ("log", &["disk"]),
    ("page", &["disk"]),
    ("tree", &["disk", "page"]),
    ("mvcc", &["tree"]),
    ("snapshot", &["mvcc", "tree"]),
];

/// The modules of the runtime, from the bottom. Each may use only those of lower layers.
const RUNTIME_LAYERS: &[&[&str]] = &[
    &["machine"],
    &["async_io", "tls"],
    &["observability", "profiler"],
    &["audit", "network"],
    &["channels", "discovery"],
    &["peers"],
    &["threads"],
    &["startup"],
    &["server"],
];

/// Returns the module directly below the folder `base` to which a file belongs.
fn module_below<'f>(base: &str, file: &'f str) -> Option<&'f str> {
    let name = file.strip_prefix(base)?.split(['/', '.']).nth(1)?;
    (!["lib", "main", "mod"].contains(&name)).then_some(name)
}

/// Checks the imports between the modules directly below `base`, in the crate at `root`. `allowed`
/// returns those that a module may use.
fn check(root: &str, base: &str, allowed: impl Fn(&str) -> Option<Vec<&'static str>>) {
    let product = sources(&[root])
        .into_iter()
        .filter(|(name, _)| !is_test_file(name));
    let code: Vec<_> = product
        .map(|(name, text)| (name, product_code(&text)))
        .collect();
    let (mut wrong, mut checked) = (Vec::new(), 0);
    for (file, others) in imports(root, &code) {
        let Some(own) = module_below(base, &file) else {
            continue;
        };
        let allowed = allowed(own).unwrap_or_else(|| panic!("{file}: `{own}` is not in the table"));
        for used in others.iter().filter_map(|other| module_below(base, other)) {
            checked += usize::from(used != own);
            if used != own && !allowed.contains(&used) {
                wrong.push(format!("{file}: `{own}` must not know `{used}`"));
            }
        }
    }
    assert!(checked > 0, "no imports were found below {base}");
    report(wrong);
}

#[test]
fn folders_know_only_what_the_table_allows() {
    for (root, table) in [("src", MAY_USE), ("storage/src", STORAGE_MAY_USE)] {
        check(root, root, |own| {
            let (_, allowed) = table.iter().find(|(name, _)| *name == own)?;
            Some(allowed.to_vec())
        });
    }
}

#[test]
fn the_runtime_forms_layers() {
    check("src", "src/runtime", |own| {
        let layer = RUNTIME_LAYERS.iter().position(|it| it.contains(&own))?;
        Some(RUNTIME_LAYERS[..layer].concat())
    });
}

#[test]
fn the_tools_use_nothing_from_the_runtime() {
    let mut wrong = Vec::new();
    for (name, text) in sources(&["tools/src", "bench/src"]) {
        let mut paths = text.split("quoin::").skip(1);
        let groups = |path: &str| {
            path.starts_with('{')
                && path
                    .split(';')
                    .next()
                    .is_some_and(|it| it.contains("runtime"))
        };
        if paths.any(|path| path.starts_with("runtime") || groups(path)) {
            wrong.push(format!("{name} uses the runtime"));
        }
    }
    report(wrong);
}
