//! Checks which module of a crate may use which. Cargo checks the direction between crates.

use super::imports::imports;
use super::{product_sources, report};

/// The modules directly in a directory of a crate.
struct Layers {
    /// The directory of the crate's root.
    root: &'static str,
    directory: &'static str,
    /// From the bottom; a module may use only those of lower layers. Modules that are not listed
    /// stand above all layers, and may use each other.
    layers: &'static [&'static str],
}

impl Layers {
    const fn of_crate(root: &'static str, layers: &'static [&'static str]) -> Layers {
        Layers {
            root,
            directory: root,
            layers,
        }
    }

    /// Returns the module directly in the directory to which a file belongs.
    fn module_of<'f>(&self, file: &'f str) -> Option<&'f str> {
        let name = file
            .strip_prefix(self.directory)?
            .split(['/', '.'])
            .nth(1)?;
        (!["lib", "mod"].contains(&name)).then_some(name)
    }

    fn layer_of(&self, module: &str) -> Option<usize> {
        let mut layers = self.layers.iter();
        layers.position(|layer| layer.split(' ').any(|name| name == module))
    }

    /// Returns the imports that point the wrong way.
    fn violations(&self) -> Vec<String> {
        let (mut wrong, mut checked) = (Vec::new(), 0);
        for (file, others) in imports(self.root, &product_sources(&[self.root])) {
            let own = self.module_of(&file);
            let Some((own, layer)) = own.and_then(|own| Some((own, self.layer_of(own)?))) else {
                continue;
            };
            for used in others.iter().filter_map(|other| self.module_of(other)) {
                checked += 1;
                if used != own && self.layer_of(used).is_none_or(|other| other >= layer) {
                    wrong.push(format!("{file}: `{own}` must not use `{used}`"));
                }
            }
        }
        assert!(checked > 0, "no imports were found in {}", self.directory);
        wrong
    }
}

const LAYERS: &[Layers] = &[
    Layers::of_crate(
        "storage/src",
        &["disk", "page", "log tree", "mvcc", "rebuild snapshot"],
    ),
    Layers::of_crate("src/protocol", &["api pem", "wire"]),
    Layers::of_crate(
        "src/state",
        &["limits rng", "auth command", "audit", "apply"],
    ),
    Layers::of_crate(
        "src/data",
        &[
            "etcd_file ordered_pool rotation troubleshooting",
            "audit_files start_error",
        ],
    ),
    Layers::of_crate(
        "src/node/front",
        &[
            "requests watch",
            "flow_control metrics",
            "access",
            "config",
            "connections",
            "waiting",
            "services",
            "gate",
            "protocols",
        ],
    ),
    Layers {
        root: "src/node/front",
        directory: "src/node/front/services",
        layers: &[
            "audit_searches auth lock_workflows member output unchecked",
            "store watches",
            "claim_waits locks replies",
            "router",
        ],
    },
    Layers {
        root: "src/node/front",
        directory: "src/node/front/protocols",
        layers: &[
            "calls http_stop native_stop",
            "connection",
            "http_connection",
            "http2 native",
        ],
    },
    Layers {
        root: "src/node/front",
        directory: "src/node/front/watch",
        layers: &[
            "collections limits sink",
            "groups",
            "history",
            "registry",
            "feed pace progress",
            "laggards live",
            "watches",
        ],
    },
    Layers::of_crate("src/node/replica", &["barrier_queue lessor", "consensus"]),
    Layers::of_crate(
        "src/server",
        &["dashboard log_file version", "logger", "config data_dir"],
    ),
    Layers {
        root: "src/server",
        directory: "src/server/runtime",
        layers: &[
            "machine",
            "async_io tls",
            "observability profiler",
            "audit network",
            "channels discovery",
            "peers",
            "self_managing threads",
            "startup temporary",
        ],
    },
    Layers::of_crate(
        "tools/clients/c/src",
        &[
            "error operation ready_list thread_exit",
            "cache closable fork options",
            "client watch",
            "hold",
            "result",
            "recipe",
            "request",
            "task",
            "event_loop",
            "exports",
        ],
    ),
];

#[test]
fn modules_use_only_those_of_lower_layers() {
    report(LAYERS.iter().flat_map(Layers::violations).collect());
}

/// An unlisted module could use any other, so a new directory of the front has to choose its layer.
#[test]
fn every_module_of_the_front_has_a_layer() {
    let mut unlisted = Vec::new();
    for layers in LAYERS.iter().filter(|it| it.root == "src/node/front") {
        for (file, _) in product_sources(&[layers.directory]) {
            if layers
                .module_of(&file)
                .is_some_and(|it| layers.layer_of(it).is_none())
            {
                unlisted.push(format!("{file} is in no layer of tests/tidy/layers.rs"));
            }
        }
    }
    report(unlisted);
}

#[test]
fn one_module_reaches_into_the_raft_crate() {
    let fields = [
        ".msgs",
        ".unstable",
        ".read_only.",
        "&mut self.node.raft",
        "election_elapsed = ",
    ];
    let sources = product_sources(&["src/node/replica/consensus"]).into_iter();
    let users = sources.filter(|(_, code)| fields.iter().any(|field| code.contains(field)));
    assert_eq!(
        Vec::from_iter(users.map(|(name, _)| name)),
        ["src/node/replica/consensus/internals.rs"]
    );
}
