//! The short form of `make fuzz`: mutates a target's seeds in the same way in every run.

use fastrand::Rng;

/// Returns the inputs in `fuzz/seeds/TARGET`, followed by `count` mutations of them.
pub fn inputs(target: &str, count: usize) -> Vec<Vec<u8>> {
    let files =
        std::fs::read_dir(crate::in_workspace("fuzz/seeds").join(target)).expect("the folder of seeds");
    let read = |file: std::io::Result<std::fs::DirEntry>| std::fs::read(file?.path());
    let mut seeds: Vec<Vec<u8>> = files.map(read).collect::<Result<_, _>>().expect("readable seeds");
    seeds.sort();
    let mut random = Rng::with_seed(1);
    let mutations: Vec<_> = (0..count).map(|_| mutation(&mut random, &seeds)).collect();
    [seeds, mutations].concat()
}

/// A seed in which up to three short parts are replaced with nothing, a random byte, or copies of another
/// part.
fn mutation(random: &mut Rng, seeds: &[Vec<u8>]) -> Vec<u8> {
    let part = |random: &mut Rng, text: &[u8]| {
        let start = random.usize(..=text.len());
        start..text.len().min(start + random.usize(..12))
    };
    let mut text = seeds[random.usize(..seeds.len())].clone();
    for _ in 0..random.usize(1..=3) {
        let other = &seeds[random.usize(..seeds.len())];
        let new = match random.usize(..8) {
            0 => Vec::new(),
            1 => vec![random.u8(..)],
            2 => other[part(random, other)].repeat(random.usize(..300)),
            _ => other[part(random, other)].to_vec(),
        };
        text.splice(part(random, &text), new);
    }
    text
}
