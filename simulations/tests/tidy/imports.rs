//! Finds files that import each other, directly or through others. Each of them can only be read together with
//! all the rest. A folder's `mod.rs` that only passes on what its files have (`pub use`) does not import them.

use std::{
    collections::{BTreeMap, BTreeSet},
    iter,
};

/// A module's path below its crate, such as `driver::run`.
type Module = Vec<String>;

/// The imports of files that lie on a cycle, or between two. `files`: names below `src`, and texts. `shares`: the files
/// of a folder may use what its `mod.rs` defines, and it may use them.
pub(crate) fn cyclic(files: &[(String, String)], shares: bool) -> Vec<String> {
    let modules: BTreeMap<Module, &str> =
        files.iter().map(|(name, text)| (module_of(name), without_tests(text))).collect();
    let mut imports: BTreeSet<(Module, Module)> = BTreeSet::new();
    let exported = exported_modules(&modules);
    for (module, text) in &modules {
        for path in used(text).into_iter().chain(spelled_out(text)) {
            let mut target = resolve(module, &path);
            if let Some(defined) = target.first().and_then(|name| exported.get(name)) {
                target.splice(..1, defined.clone());
            }
            let file = (1..=target.len()).rev().map(|length| target[..length].to_vec());
            let file = file.into_iter().find(|file| modules.contains_key(file));
            let is_apart = |file: &Module| file != module && !(shares && module.starts_with(file));
            imports.extend(file.filter(is_apart).map(|file| (module.clone(), file)));
        }
    }
    loop {
        let importing: BTreeSet<Module> = imports.iter().map(|(from, _)| from.clone()).collect();
        let imported: BTreeSet<Module> = imports.iter().map(|(_, to)| to.clone()).collect();
        let before = imports.len();
        imports.retain(|(from, to)| imported.contains(from) && importing.contains(to));
        if imports.len() == before {
            let line = |(from, to): &(Module, Module)| {
                format!("{} imports {}", from.join("::"), to.join("::"))
            };
            return imports.iter().map(line).collect();
        }
    }
}

/// The modules that the root of the crate exports from its folders, by their names there.
fn exported_modules(modules: &BTreeMap<Module, &str>) -> BTreeMap<String, Module> {
    let root = modules.get(&Module::new()).copied().unwrap_or_default().replace("pub use ", "use ");
    let paths = used(&root).into_iter().map(|path| resolve(&Module::new(), &path));
    let exported = paths.filter(|path| modules.contains_key(path));
    exported.filter_map(|path| Some((path.last()?.clone(), path))).collect()
}

/// Tests may import what they like.
fn without_tests(text: &str) -> &str {
    let is_module = |at: &usize| {
        let item = text[*at..].lines().nth(1).unwrap_or_default();
        item.contains("mod ") && item.ends_with('{')
    };
    let tests = text.match_indices("#[cfg(test)]").map(|(at, _)| at).find(is_module);
    tests.map_or(text, |at| &text[..at])
}

fn module_of(file: &str) -> Module {
    let path = file.trim_end_matches(".rs").trim_end_matches("/mod");
    path.split('/').filter(|part| *part != "lib").map(ToOwned::to_owned).collect()
}

/// What the `use` statements of a file name.
pub(crate) fn used(text: &str) -> Vec<String> {
    let statements = text.split("\n").enumerate().filter_map(|(at, line)| {
        let begun = line.trim_start().strip_prefix("use ")?;
        let rest = text.lines().skip(at + 1);
        let whole: String = iter::once(begun).chain(rest).map(str::trim).collect();
        whole.split_once(';').map(|(statement, _)| statement.to_owned())
    });
    statements.flat_map(|statement| expand("", &statement)).collect()
}

/// The paths from `crate` or `super` that the code spells out instead of importing them.
fn spelled_out(text: &str) -> Vec<String> {
    let mut is_import = false;
    let code = text.lines().map(str::trim_start).filter(|line| {
        is_import |=
            line.starts_with("use ") || (line.starts_with("pub") && line.contains(" use "));
        let is_code = !is_import && !line.starts_with("//");
        is_import &= !line.ends_with(';');
        is_code
    });
    let words =
        code.flat_map(|line| line.split(|c: char| !c.is_alphanumeric() && c != '_' && c != ':'));
    words
        .filter(|it| it.starts_with("crate::") || it.starts_with("super::"))
        .map(Into::into)
        .collect()
}

/// Expands `a::{b, c::{d}}` to `a::b` and `a::c::d`.
fn expand(prefix: &str, tree: &str) -> Vec<String> {
    let Some((path, group)) = tree.split_once('{') else { return vec![format!("{prefix}{tree}")] };
    let group = group.strip_suffix('}').unwrap_or(group);
    let (mut depth, mut parts) = (0, vec![String::new()]);
    for letter in group.chars() {
        match letter {
            '{' => depth += 1,
            '}' => depth -= 1,
            _ => {}
        }
        match (letter, depth, parts.last_mut()) {
            (',', 0, _) => parts.push(String::new()),
            (_, _, Some(part)) => part.push(letter),
            (_, _, None) => {}
        }
    }
    parts.retain(|part| !part.is_empty());
    parts.iter().flat_map(|part| expand(&format!("{prefix}{path}"), part)).collect()
}

/// A path from the root of its crate. That of another crate leads nowhere.
fn resolve(module: &Module, path: &str) -> Module {
    let mut parts: Vec<String> = path.split("::").map(|part| part.trim().to_owned()).collect();
    let mut base = module.clone();
    match parts.first().map(String::as_str) {
        Some("crate") => base.clear(),
        Some("super") => {}
        Some("self") => return [base, parts.split_off(1)].concat(),
        // a child of this module, or another crate
        Some(_) | None => return [base, parts].concat(),
    }
    while parts.first().is_some_and(|part| part == "super") {
        base.pop();
        parts.remove(0);
    }
    parts.retain(|part| part != "crate");
    [base, parts].concat()
}

#[test]
fn a_cycle_is_found() {
    let file = |name: &str, text: &str| (name.to_owned(), text.to_owned());
    let mut files = vec![
        file("lib.rs", "use a::x;"),
        file("a/mod.rs", "pub use b::C;\nuse b::{\n    B,\n    c::C,\n};\nuse std::fmt;"),
        file("a/b.rs", "use crate::d::{e, f::{G, H}};"),
        file("d.rs", "use std::io;"),
    ];
    assert!(cyclic(&files, false).is_empty(), "{:?}", cyclic(&files, false));
    files[3] = file("d.rs", "use super::a::A;\n\n#[cfg(test)]\nmod tests {\nuse crate::x;");
    assert_eq!(cyclic(&files, false), ["a imports a::b", "a::b imports d", "d imports a"]);
    files[3] = file("d.rs", "fn f() -> Vec<super::a::A> {}");
    assert_eq!(cyclic(&files, false).len(), 3);
    files[3] = file("d.rs", "pub use crate::a::A;\n/// See [`crate::a`].");
    assert!(cyclic(&files, false).is_empty(), "{:?}", cyclic(&files, false));
    files[0] = file("lib.rs", "pub use a::b;");
    files[3] = file("d.rs", "use crate::b::B;");
    assert_eq!(cyclic(&files, false), ["a::b imports d", "d imports a::b"]);
    files[3] = file("d.rs", "");
    files[2] = file("a/b.rs", "use super::A;");
    assert_eq!(cyclic(&files, false), ["a imports a::b", "a::b imports a"]);
    assert!(cyclic(&files, true).is_empty(), "{:?}", cyclic(&files, true));
}
