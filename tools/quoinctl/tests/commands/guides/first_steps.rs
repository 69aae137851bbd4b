//! The commands of docs/guide/first-steps.md, after those of the README.

use crate::workplace::{Workplace, assert_says, sh_blocks};

/// Runs a line of a page, and returns what it has printed. A command that runs until Ctrl-C is
/// stopped when it has printed `last`.
pub fn follow(place: &mut Workplace, line: &str, last: &str) -> String {
    let Some((command, _)) = line.split_once('#').filter(|_| line.ends_with("Ctrl-C")) else {
        return place.run(line);
    };
    let at = place.start(&format!("{command} >&2"));
    place.wait_for_log(at, last, 1);
    place.kill(at);
    place.processes[at].log()
}

/// Runs the README's calls of quoinctl.
fn follow_the_readme(place: &Workplace) {
    let blocks = sh_blocks(include_str!("../../../../../README.md"));
    let lines = blocks.into_iter().flat_map(str::lines);
    let calls = lines.filter(|line| line.starts_with("quoinctl "));
    let printed: String = calls.map(|line| place.run(line)).collect();
    assert_says(&printed, &["greeting\nhello\n"]);
}

fn follow_keys_and_revisions(place: &mut Workplace, block: &str) {
    let lines: Vec<&str> = block.lines().collect();
    let [slow, fast, list, old, history, watch] = lines[..] else {
        panic!("this test must run every line: {lines:?}");
    };
    place.run(slow);
    let (_, revision) = slow.split_once("# revision ").expect("a revision");
    let fields = place.ctl("get /app/mode -w fields");
    assert_says(&fields, &[&format!("\"ModRevision\" : {revision}\n")]);
    place.run(fast);
    assert_eq!(place.run(list), "/app/mode\nfast\n");
    assert_eq!(place.run(old), "/app/mode\nslow\n");
    assert_says(&place.run(history), &["slow", "fast"]);
    assert_says(&follow(place, watch, "fast"), &["slow"]);
}

#[test]
fn the_first_steps_continue_the_readme() {
    let blocks = sh_blocks(include_str!("../../../../../docs/guide/first-steps.md"));
    let [keys, leases, more] = blocks[..] else {
        panic!("this test must know every block: {blocks:?}");
    };
    let mut place = Workplace::with_server("");
    follow_the_readme(&place);
    follow_keys_and_revisions(&mut place, keys);
    assert_eq!(place.run(leases), "OK\nworking\n");
    let printed = more
        .lines()
        .map(|line| follow(&mut place, line, "writes/s"));
    assert_says(&printed.collect::<String>(), &["/app/", "--cert-file"]);
    place.ctl("del /app/mode; import keys.jsonl");
    assert_eq!(place.ctl("get /app/mode"), "/app/mode\nfast\n");
}
