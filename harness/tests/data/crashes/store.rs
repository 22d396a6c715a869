//! Crashes in the way that the first argument selects. The second is a value that varies.

fn apply(way: usize, value: usize) {
    match way {
        0 => panic!("entry {value} of n{value} is at {:p}", &value),
        1 => assert!(value == 0),
        2 => drop("x".repeat(value).parse::<u8>().expect("a term")),
        3 => drop(std::env::args().nth(value).unwrap()),
        _ => drop(std::env::args().nth(value).unwrap()),
    }
}

fn main() {
    let number = |index| std::env::args().nth(index).unwrap().parse().unwrap();
    let thread = std::thread::Builder::new().name("t".repeat(number(2)));
    thread.spawn(move || apply(number(1), number(2))).unwrap().join().unwrap();
}
