"""Each case is a module before and after a change. rustdoc documents both."""

import subprocess
import tempfile
import unittest
from pathlib import Path

from contract import breaks
from rustdoc import Workspace

RUSTDOC = Path(__file__).with_name("rustdoc-json")

STRUCT = "pub struct S { pub a: u8 }"
ENUM = "pub enum E { A, B }"
TRAIT = "pub trait T { fn a(&self); fn b(&self) {} }"
OPAQUE = "pub struct S(u8);"

# Before, after, and words of the finding.
BREAKING = [
    ("pub fn f() {}", "", "c::f: removed"),
    ("pub fn f() {}", "pub(crate) fn f() {}", "c::f: removed"),
    ("#[doc(hidden)] pub fn f() {}", "", "c::f: removed"),
    ("pub fn f() {} pub mod f {}", "pub mod f {}", "c::f: no longer true: is fn"),
    ("mod m { pub fn f() {} } pub use m::*;", "mod m {} pub use m::*;", "c::f: removed"),
    ("pub mod m { pub fn f() {} } pub use m as n;", "pub mod m { pub fn f() {} }", "c::n::f"),
    ("pub use std::vec::Vec;", "", "c::Vec: removed"),
    ("pub fn f(_: u8) {}", "pub fn f(_: u16) {}", "is fn(u8) -> ()"),
    ("pub const fn f() {}", "pub fn f() {}", "is const"),
    ("pub fn f() {}", "pub unsafe fn f() {}", "is fn()"),
    ("pub fn f<A>(_: A) {}", "pub fn f<A: Clone>(_: A) {}", "needs T0: core::clone::Clone"),
    ("pub fn f<A: ?Sized>(_: &A) {}", "pub fn f<A>(_: &A) {}", "accepts T0: ?"),
    ("pub const C: u8 = 1;", "pub const C: u16 = 1;", "of type u8"),
    ("pub type A = u8;", "pub type A = u16;", "alias of u8"),
    (STRUCT, "pub struct S { pub a: u8, pub b: u8 }", "must set the field b"),
    (STRUCT, "pub struct S { pub a: u8, #[doc(hidden)] pub b: u8 }", "must set the field b"),
    (STRUCT, "pub struct S { pub a: u8, b: u8 }", "can be built by a braced literal"),
    (STRUCT, "pub struct S { pub a: u16 }", "has the field a: u8"),
    (STRUCT, f"#[non_exhaustive] {STRUCT}", "can be built"),
    ("pub struct S(pub u8);", "pub struct S(pub u8, u8);", "tuple literal"),
    ("pub struct S;", "pub struct S {}", "unit literal"),
    ("pub struct S(pub u8);", "pub struct N(pub u8); pub type S = N;", "constructor"),
    (ENUM, "pub enum E { A, B, C }", "must cover C"),
    (ENUM, "pub enum E { A, B, #[doc(hidden)] C }", "must cover C"),
    (ENUM, "pub enum E { A }", "c::E::B: removed"),
    (ENUM, "pub enum E { B, A }", "casts A to 0"),
    (ENUM, f"#[non_exhaustive] {ENUM}", "without a wildcard"),
    ("pub enum E { A { a: u8 } }", "pub enum E { A { a: u8, b: u8 } }", "must set the field b"),
    ("pub enum E { A(u8) }", "pub enum E { A(u8, u8) }", "must set the field 1"),
    (TRAIT, "pub trait T { fn a(&self); fn b(&self) {} fn c(&self); }", "must define c"),
    (TRAIT, "pub trait T { fn a(&self); fn b(&self); }", "must define b"),
    (TRAIT, "pub trait T { fn a(&self); fn b(&self) {} type C; }", "must define C"),
    (TRAIT, "pub trait T: Send { fn a(&self); fn b(&self) {} }", "must also be"),
    (TRAIT, "pub trait T { fn a(&self); fn b(&self) {} fn c() {} }", "as dyn"),
    ("pub trait T {} impl T for u8 {}", "pub trait T {}", "impl c::T for u8: removed"),
    (f"#[derive(Clone)] {OPAQUE}", OPAQUE, "Clone for c::S: removed"),
    (OPAQUE, "pub struct S(std::rc::Rc<u8>);", "Send for c::S: removed"),
    (OPAQUE + "impl S { pub fn m(&self) {} }", OPAQUE, "c::S::m: removed"),
    (OPAQUE + "impl S { pub fn m(&self) {} }", OPAQUE + "impl S { pub fn m(&mut self) {} }", "::m"),
    (
        "mod m { pub struct S { pub a: u8 } } pub fn f() -> m::S { loop {} }",
        "mod m { pub struct S {} } pub fn f() -> m::S { loop {} }",
        "has the field a",
    ),
    ("", STRUCT, "c::S: a new public type must be #[non_exhaustive]"),
    ("", ENUM, "c::E: a new public type must be #[non_exhaustive]"),
]

COMPATIBLE = [
    ("", f"pub fn f() {{}} #[non_exhaustive] {STRUCT} #[non_exhaustive] {ENUM} {TRAIT}"),
    ("", OPAQUE),
    ("pub fn f<A: Clone>(a: A) {}", "pub fn f<B>(b: B) where B: Clone {}"),
    ("pub fn f<A: Clone>(a: A) {}", "pub const fn f<A>(a: A) { loop {} }"),
    ("pub fn f(_: Option<u8>) {}", "pub type O<A> = Option<A>; pub fn f(_: O<u8>) {}"),
    ("pub struct S { pub a: u8, b: u8 }", "pub struct S { pub a: u8, pub c: u8 }"),
    (f"#[non_exhaustive] {STRUCT}", "#[non_exhaustive] pub struct S { pub a: u8, pub b: u8 }"),
    (f"#[non_exhaustive] {ENUM}", "#[non_exhaustive] pub enum E { A, B, C }"),
    (TRAIT, "pub trait T { fn a(&self) {} fn b(&self) {} fn c(&self) {} }"),
    (STRUCT, f"mod m {{ {STRUCT} }} pub use m::S;"),
    (
        "mod m { pub struct S { pub a: u8 } } pub fn f() -> m::S { loop {} }",
        "mod n { pub struct N { pub a: u8 } } pub fn f() -> n::N { loop {} }",
    ),
    (
        STRUCT + "struct P; impl From<Vec<P>> for S { fn from(_: Vec<P>) -> S { loop {} } }",
        STRUCT + "struct Q; impl From<Vec<Q>> for S { fn from(_: Vec<Q>) -> S { loop {} } }",
    ),
    (
        STRUCT + "impl S { pub fn new() -> S { loop {} } }",
        "pub struct N { pub a: u8 } pub type S = N; impl N { pub fn new() -> Self { loop {} } }",
    ),
    (ENUM + "pub fn f(_: E) {}", "pub enum A { A, B } pub use A as E; pub fn f(_: A) {}"),
]


def run(*words):
    subprocess.run(words, check=True)


def document(source, dependency=None):
    """The API of a crate `c`, and of the crate `d` that it may use."""
    with tempfile.TemporaryDirectory() as name:
        folder = Path(name)
        flags = ["--edition=2024", "--crate-type=lib", "--out-dir", folder]
        (folder / "c.rs").write_text(source)
        if dependency:
            (folder / "d.rs").write_text(dependency)
            run("rustc", *flags, "--cap-lints=allow", "--emit=metadata", folder / "d.rs")
            run(RUSTDOC, *flags, folder / "d.rs")
            flags += ["--extern", f"d={folder}/libd.rmeta"]
        run(RUSTDOC, *flags, folder / "c.rs")
        return Workspace(sorted(folder.glob("*.json")))


def findings(cases):
    """The findings of each case. rustdoc starts slowly, so all cases are modules of one crate."""

    def crate(side):
        return "".join(f"pub mod case{n}_ {{ {case[side]} }}" for n, case in enumerate(cases))

    found = breaks(document(crate(0)), document(crate(1)))
    for n in range(len(cases)):
        module = f"::case{n}_"
        yield "\n".join(line.replace(module, "") for line in found if module in line)


class ContractTest(unittest.TestCase):
    def test_breaking_changes_are_found(self):
        for (before, after, words), found in zip(BREAKING, findings(BREAKING), strict=True):
            with self.subTest(before=before, after=after):
                self.assertIn(words, found)

    def test_compatible_changes_pass(self):
        for (before, after), found in zip(COMPATIBLE, findings(COMPATIBLE), strict=True):
            with self.subTest(before=before, after=after):
                self.assertEqual(found, "")

    def test_a_removed_macro_is_found(self):
        released = document("#[macro_export] macro_rules! m { () => {} }")
        self.assertEqual(breaks(released, document("")), ["c::m: removed"])

    def test_a_type_may_move_to_another_crate_but_not_change_there(self):
        released = document(STRUCT + "pub fn f(_: S) {}")
        moved = "pub use d::S; pub fn f(_: S) {}"
        self.assertEqual(breaks(released, document(moved, STRUCT)), [])
        grown = document(moved, "pub struct S { pub a: u8, pub b: u8 }")
        self.assertIn("must set the field b", "\n".join(breaks(released, grown)))
