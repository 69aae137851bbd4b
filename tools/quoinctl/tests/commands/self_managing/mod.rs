//! Members with `--initial-cluster-state=auto`, as plain processes whose command lines never change.

mod archive;
mod founding;
mod replacing;
mod site;
mod sizes;
mod volumes;
