//! The objects of a simulated Kubernetes cluster: their keys, sizes and last known revisions.

use crate::keys::Rng;
use crate::workload::TIMESTAMP_BYTES;

/// The sizes of objects in bytes: log-normal with this median, cut off at both ends.
const VALUE_MEDIAN: f64 = 2048.0;
const VALUE_SIGMA: f64 = 0.9;
const VALUE_MIN: usize = 512;
const VALUE_MAX: usize = 30 << 10;

/// An object that exists according to the load tool's own requests.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Object {
    /// The number from which the object's key is derived.
    pub number: u64,
    /// The revision of the object's last change.
    pub revision: i64,
}

/// The objects that no call is changing at the moment.
#[derive(Debug, Clone)]
pub struct Objects {
    idle: Vec<Object>,
    next_number: u64,
    resources: u64,
    seed: u64,
    /// Random bytes from which all values are cut.
    filler: Vec<u8>,
    pub rng: Rng,
}

impl Objects {
    /// Creates the state of an empty cluster with that many kinds of resources.
    pub fn new(resources: u64, seed: u64) -> Objects {
        let mut rng = Rng::new(seed);
        let filler = (0..VALUE_MAX / 4).flat_map(|_| rng.next_u64().to_le_bytes());
        Objects {
            idle: Vec::new(),
            next_number: 0,
            resources,
            seed,
            filler: filler.collect(),
            rng,
        }
    }

    /// Returns the key of an object: its resource, namespace and name.
    pub fn key(&self, number: u64) -> Vec<u8> {
        let prefix = resource_prefix(resource_of(number, self.resources));
        let namespace = number % 50;
        let name = Rng::new(number ^ self.seed).next_u64();
        format!("{prefix}namespace-{namespace}/object-{name:016x}-{number}").into_bytes()
    }

    /// Returns a value that begins with the time of its request, from which the delivery of its
    /// event is measured.
    pub fn value(&mut self, start: u64) -> Vec<u8> {
        let size = object_size(&mut self.rng);
        self.value_of_size(start, size)
    }

    /// Returns a value like [`Objects::value`] with a given size of at least eight bytes.
    pub fn value_of_size(&mut self, start: u64, size: usize) -> Vec<u8> {
        let from = self.rng.below((self.filler.len() - size) as u64) as usize;
        let mut value = self.filler[from..from + size].to_vec();
        value[..TIMESTAMP_BYTES].copy_from_slice(&start.to_le_bytes());
        value
    }

    /// Returns the number of a new object.
    pub fn create(&mut self) -> u64 {
        self.next_number += 1;
        self.next_number - 1
    }

    /// Takes a random object for a change; no other call gets it before [`Objects::put_back`].
    pub fn take(&mut self) -> Option<Object> {
        let count = self.idle.len() as u64;
        if count == 0 {
            return None;
        }
        let at = self.rng.below(count) as usize;
        Some(self.idle.swap_remove(at))
    }

    /// Makes an object available again.
    pub fn put_back(&mut self, object: Object) {
        self.idle.push(object);
    }

    /// Returns a random resource; resources with many objects are chosen more often.
    pub fn pick_resource(&mut self) -> u64 {
        let number = self.rng.below(self.next_number.max(1));
        resource_of(number, self.resources)
    }
}

/// The names of the most frequent resources; others have numbers.
const RESOURCES: [&str; 12] = [
    "pods",
    "configmaps",
    "secrets",
    "replicasets",
    "endpointslices",
    "serviceaccounts",
    "deployments",
    "controllerrevisions",
    "persistentvolumeclaims",
    "jobs",
    "ingress",
    "statefulsets",
];

/// Returns the prefix of all keys of a resource.
pub fn resource_prefix(resource: u64) -> String {
    match RESOURCES.get(resource as usize) {
        Some(name) => format!("/registry/{name}/"),
        None => format!("/registry/resource-{resource:03}/"),
    }
}

/// Returns the resource of an object. As in a real cluster, a few resources have most objects: with
/// a hundred resources, the first one has a fifth of all objects.
fn resource_of(number: u64, resources: u64) -> u64 {
    let share = Rng::new(number ^ 0x5eed).unit();
    ((share.powi(3) * resources as f64) as u64).min(resources - 1)
}

fn object_size(rng: &mut Rng) -> usize {
    // A normal deviate by the method of Box and Muller.
    let a = 1.0 - rng.unit();
    let b = rng.unit();
    let normal = (-2.0 * a.ln()).sqrt() * (std::f64::consts::TAU * b).cos();
    let size = VALUE_MEDIAN * (VALUE_SIGMA * normal).exp();
    (size as usize).clamp(VALUE_MIN, VALUE_MAX)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::workload::timestamp;

    #[test]
    fn sizes_are_log_normal() {
        let mut rng = Rng::new(1);
        let mut sizes: Vec<usize> = (0..10_000).map(|_| object_size(&mut rng)).collect();
        sizes.sort_unstable();
        assert!((1900..2200).contains(&sizes[5000]), "{}", sizes[5000]);
        assert!((15_000..19_000).contains(&sizes[9900]), "{}", sizes[9900]);
        assert!(sizes[0] >= VALUE_MIN && sizes[9999] <= VALUE_MAX);
    }

    #[test]
    fn the_first_resource_has_a_fifth_of_the_objects() {
        let first = (0..10_000).filter(|n| resource_of(*n, 100) == 0).count();
        assert!((1900..2400).contains(&first), "{first}");
        assert!((0..10_000).all(|n| resource_of(n, 3) < 3));
    }

    #[test]
    fn a_value_contains_its_start_time() {
        let mut objects = Objects::new(10, 1);
        assert_eq!(timestamp(&objects.value(77)), Some(77));
        assert_eq!(timestamp(b"short"), None);
    }

    #[test]
    fn an_object_is_changed_by_one_call_at_a_time() {
        let mut objects = Objects::new(10, 1);
        let number = objects.create();
        let object = Object {
            number,
            revision: 5,
        };
        assert_eq!(objects.take(), None);
        objects.put_back(object);
        assert_eq!(objects.take(), Some(object));
        assert_eq!(objects.take(), None);
        assert!(objects.key(number).starts_with(b"/registry/"));
        assert_ne!(objects.key(number), Objects::new(10, 2).key(number));
    }
}
