//! Chooses keys and formats them.

/// A small, fast, seeded generator of pseudo-random numbers (splitmix64).
#[derive(Debug, Clone)]
pub struct Rng(u64);

impl Rng {
    /// Creates a generator that always returns the same sequence for the same seed.
    pub fn new(seed: u64) -> Rng {
        Rng(seed)
    }

    /// Returns the next 64 random bits.
    pub fn next_u64(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9E37_79B9_7F4A_7C15);
        let mut z = self.0;
        z = (z ^ (z >> 30)).wrapping_mul(0xBF58_476D_1CE4_E5B9);
        z = (z ^ (z >> 27)).wrapping_mul(0x94D0_49BB_1331_11EB);
        z ^ (z >> 31)
    }

    /// Returns a number below `bound`, uniformly distributed except for a bias of up to 2^-64.
    pub fn below(&mut self, bound: u64) -> u64 {
        ((u128::from(self.next_u64()) * u128::from(bound)) >> 64) as u64
    }

    /// Returns a number in `[0, 1)`.
    pub fn unit(&mut self) -> f64 {
        (self.next_u64() >> 11) as f64 / (1u64 << 53) as f64
    }
}

/// The distribution of the chosen keys.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub enum Distribution {
    /// All keys are equally likely.
    Uniform,
    /// The n-th most popular key is chosen in proportion to `1 / n^0.99`, as in YCSB; the popular
    /// keys are scattered over the key space.
    Zipfian,
    /// Keys in order, starting again after the last.
    Sequential,
}

/// Chooses key numbers below `keys`.
#[derive(Debug)]
pub struct KeyChooser {
    keys: u64,
    random: Rng,
    kind: KeySequence,
}

#[derive(Debug)]
enum KeySequence {
    Uniform,
    Zipfian(Zipf, u64),
    Sequential { next: u64, stride: u64 },
}

impl KeyChooser {
    /// Creates the chooser of worker `worker` of `workers`; sequential workers divide the key space
    /// among them.
    pub fn new(
        distribution: Distribution,
        keys: u64,
        seed: u64,
        worker: u64,
        workers: u64,
    ) -> KeyChooser {
        assert!(keys > 0 && worker < workers);
        let kind = match distribution {
            Distribution::Uniform => KeySequence::Uniform,
            Distribution::Zipfian => {
                KeySequence::Zipfian(Zipf::new(keys, 0.99), coprime_factor(keys))
            }
            Distribution::Sequential => KeySequence::Sequential {
                next: worker % keys,
                stride: workers,
            },
        };
        let mut root = Rng::new(seed);
        (0..worker).for_each(|_| _ = root.next_u64());
        KeyChooser {
            keys,
            random: Rng::new(root.next_u64()),
            kind,
        }
    }

    /// Returns the number of the next key.
    pub fn next_key(&mut self) -> u64 {
        match &mut self.kind {
            KeySequence::Uniform => self.random.below(self.keys),
            KeySequence::Zipfian(zipf, factor) => {
                let rank = zipf.rank(self.random.unit());
                (u128::from(rank) * u128::from(*factor) % u128::from(self.keys)) as u64
            }
            KeySequence::Sequential { next, stride } => {
                let key = *next;
                *next = (key + *stride) % self.keys;
                key
            }
        }
    }

    /// Returns the random generator, for other decisions of the same worker.
    pub fn random(&mut self) -> &mut Rng {
        &mut self.random
    }
}

/// Returns a factor that is coprime to `keys`: multiplying by it modulo `keys` maps each rank to a
/// different key, and neighbours to keys far apart.
fn coprime_factor(keys: u64) -> u64 {
    let mut factor = 0x9E37_79B9_7F4A_7C15_u64;
    while gcd(factor, keys) != 1 {
        factor += 2;
    }
    factor
}

fn gcd(mut a: u64, mut b: u64) -> u64 {
    while b != 0 {
        (a, b) = (b, a % b);
    }
    a
}

/// Converts uniform random numbers to ranks, as in Gray et al., "Quickly generating billion-record
/// synthetic databases".
#[derive(Debug)]
struct Zipf {
    n: u64,
    theta: f64,
    alpha: f64,
    zeta_n: f64,
    eta: f64,
}

impl Zipf {
    fn new(n: u64, theta: f64) -> Zipf {
        let zeta_n = zeta(n, theta);
        let zeta_2 = zeta(2.min(n), theta);
        let eta = (1.0 - (2.0 / n as f64).powf(1.0 - theta)) / (1.0 - zeta_2 / zeta_n);
        Zipf {
            n,
            theta,
            alpha: 1.0 / (1.0 - theta),
            zeta_n,
            eta,
        }
    }

    /// Returns the rank for the random number `u` in `[0, 1)`; 0 is the most popular rank.
    fn rank(&self, u: f64) -> u64 {
        let uz = u * self.zeta_n;
        if uz < 1.0 || self.n == 1 {
            return 0;
        }
        if uz < 1.0 + 0.5f64.powf(self.theta) || self.n == 2 {
            return 1;
        }
        let rank = self.n as f64 * (self.eta * u - self.eta + 1.0).powf(self.alpha);
        (rank as u64).min(self.n - 1)
    }
}

/// Returns the sum of `1 / i^theta`; beyond a million terms it uses the integral, to start quickly.
fn zeta(n: u64, theta: f64) -> f64 {
    let exact = n.min(1_000_000);
    let sum: f64 = (1..=exact).map(|i| 1.0 / (i as f64).powf(theta)).sum();
    let power = 1.0 - theta;
    sum + ((n as f64).powf(power) - (exact as f64).powf(power)) / power
}

/// Writes the key with that number into `key`: its decimal digits after leading zeros.
///
/// All keys have the same length, so their order is that of their numbers.
pub fn write_key(number: u64, key: &mut [u8]) {
    key.fill(b'0');
    let mut rest = number;
    for digit in key.iter_mut().rev() {
        if rest == 0 {
            break;
        }
        *digit = b'0' + (rest % 10) as u8;
        rest /= 10;
    }
    debug_assert_eq!(rest, 0, "the key is too short for its number");
}

/// Returns the length of the shortest keys that can represent every number below `keys`.
pub fn min_key_size(keys: u64) -> usize {
    keys.saturating_sub(1).max(1).ilog10() as usize + 1
}

#[cfg(test)]
mod tests {
    use super::*;

    fn histogram(distribution: Distribution, keys: u64, draws: u64) -> Vec<u64> {
        let mut chooser = KeyChooser::new(distribution, keys, 7, 0, 1);
        let mut counts = vec![0; keys as usize];
        for _ in 0..draws {
            counts[chooser.next_key() as usize] += 1;
        }
        counts
    }

    #[test]
    fn uniform_keys_are_even() {
        let counts = histogram(Distribution::Uniform, 100, 100_000);
        // Expected 1000 each; six standard deviations are about 190.
        assert!(
            counts.iter().all(|&count| (810..1190).contains(&count)),
            "{counts:?}"
        );
    }

    #[test]
    fn zipfian_keys_follow_the_law_and_are_scattered() {
        let (keys, draws) = (1000, 400_000);
        let counts = histogram(Distribution::Zipfian, keys, draws);
        let factor = coprime_factor(keys);
        let by_rank = |rank: u64| counts[(u128::from(rank) * u128::from(factor) % 1000) as usize];
        let sum: f64 = (1..=keys).map(|i| 1.0 / (i as f64).powf(0.99)).sum();
        for rank in [0, 1, 9, 99] {
            let expected = draws as f64 / ((rank + 1) as f64).powf(0.99) / sum;
            let seen = by_rank(rank) as f64;
            assert!(
                (seen / expected - 1.0).abs() < 0.25,
                "rank {rank}: {seen} of {expected}"
            );
        }
        assert!(by_rank(0) > 30 * by_rank(99));
        // Every key can be chosen: the mapping from ranks to keys is one to one.
        let mut seen: Vec<u64> = (0..keys)
            .map(|rank| (u128::from(rank) * u128::from(factor) % u128::from(keys)) as u64)
            .collect();
        seen.sort_unstable();
        seen.dedup();
        assert_eq!(seen.len() as u64, keys);
    }

    #[test]
    fn small_and_large_key_spaces_stay_in_bounds() {
        for distribution in [
            Distribution::Uniform,
            Distribution::Zipfian,
            Distribution::Sequential,
        ] {
            for keys in [1, 2, 3, 1 << 40] {
                let mut chooser = KeyChooser::new(distribution, keys, 3, 0, 1);
                assert!(
                    (0..10_000).all(|_| chooser.next_key() < keys),
                    "{distribution:?} {keys}"
                );
            }
        }
    }

    #[test]
    fn sequential_workers_cover_the_key_space_once() {
        let mut seen = Vec::new();
        for worker in 0..3 {
            let mut chooser = KeyChooser::new(Distribution::Sequential, 9, 0, worker, 3);
            seen.extend((0..3).map(|_| chooser.next_key()));
        }
        seen.sort_unstable();
        assert_eq!(seen, (0..9).collect::<Vec<_>>());
    }

    #[test]
    fn workers_draw_different_keys_and_repeat_with_the_seed() {
        let draw = |worker| {
            let mut chooser = KeyChooser::new(Distribution::Uniform, 1 << 30, 5, worker, 4);
            (0..8).map(|_| chooser.next_key()).collect::<Vec<_>>()
        };
        assert_eq!(draw(1), draw(1));
        assert_ne!(draw(0), draw(1));
    }

    #[test]
    fn keys_have_the_asked_size_and_order() {
        let mut key = [0; 8];
        write_key(1234, &mut key);
        assert_eq!(&key, b"00001234");
        assert_eq!(min_key_size(1), 1);
        assert_eq!(min_key_size(10), 1);
        assert_eq!(min_key_size(11), 2);
        assert_eq!(min_key_size(100_000), 5);
        assert_eq!(min_key_size(u64::MAX), 20);
    }
}
