"""Checks with the real rustdoc which changes count as incompatible."""

import json
import os
import subprocess
import tempfile
import unittest
from pathlib import Path

import facts

INCOMPATIBLE = [
    ("pub struct S { pub a: u8 }", "pub struct S { pub a: u8, pub b: u8 }"),
    ("pub struct S { pub a: u8 }", "pub struct S { pub a: u8, b: u8 }"),
    ("pub struct S { pub a: u8 }", "pub struct S { pub a: u16 }"),
    ("pub struct S(pub u8);", "pub struct S(pub u8, u8);"),
    ("pub struct S;", "#[non_exhaustive] pub struct S;"),
    ("pub struct S(u8);", "pub struct S(std::rc::Rc<u8>);"),
    ("#[derive(Clone)] pub struct S;", "pub struct S;"),
    ("pub struct S; impl S { pub fn f(&self) {} }", "pub struct S; impl S { pub fn f(&mut self) {} }"),
    ("pub enum E { A }", "pub enum E { A, B }"),
    ("pub enum E { A, B }", "pub enum E { B, A }"),
    ("pub enum E { A = 1 }", "pub enum E { A = 2 }"),
    ("pub enum E { A { a: u8 } }", "pub enum E { A { a: u8, b: u8 } }"),
    ("pub trait T {}", "pub trait T { fn f(&self); }"),
    ("pub trait T {}", "pub trait T: Send {}"),
    ("pub trait T {}", "pub trait T { fn f() {} }"),
    ("pub const ALL: [u8; 1] = [0];", "pub const ALL: [u8; 2] = [0, 0];"),
    ("pub const fn f() {}", "pub fn f() {}"),
    ("pub fn f<T>(_: T) {}", "pub fn f<T: Copy>(_: T) {}"),
    ("pub fn f() {}", "pub mod m { pub fn f() {} }"),
]
COMPATIBLE = [
    ("pub struct S { a: u8 }", "#[derive(Clone)] pub struct S { a: u8, pub b: u8 }"),
    ("#[non_exhaustive] pub struct S { pub a: u8 }", "#[non_exhaustive] pub struct S { pub a: u8, pub b: u8 }"),
    ("#[non_exhaustive] pub enum E { A }", "#[non_exhaustive] pub enum E { A, B }"),
    ("pub trait T {}", "pub trait T { fn f(&self) {} }"),
    ("pub fn f(a: u8) {}", "pub const fn f(b: u8) {}"),
    ("pub struct S; pub fn f(_: S) {}", "mod m { pub struct S; } pub use m::*; pub fn f(_: m::S) {}"),
]


def facts_of(modules: list[str]) -> set[str]:
    with tempfile.TemporaryDirectory() as scratch:
        source = Path(scratch, "cases.rs")
        source.write_text("\n".join(f"pub mod case{at} {{ {text} }}" for at, text in enumerate(modules)))
        environment = os.environ | {"API_DIR": scratch, "CARGO_CRATE_NAME": "none"}
        subprocess.run([Path(__file__).with_name("rustdoc"), "--edition=2024", source], env=environment, check=True)
        return facts.of_workspace({"cases": json.loads(source.with_suffix(".json").read_text())})


class Changes(unittest.TestCase):
    def test_only_incompatible_changes_remove_a_fact(self) -> None:
        cases = INCOMPATIBLE + COMPATIBLE
        removed = facts_of([old for old, _ in cases]) - facts_of([new for _, new in cases])
        for at, case in enumerate(cases):
            with self.subTest(case):
                self.assertEqual(any(f"::case{at}::" in fact for fact in removed), case in INCOMPATIBLE)
