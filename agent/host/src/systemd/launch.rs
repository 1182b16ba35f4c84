//! Determines how a unit's `ExecStart=` starts etcd, and so how many of etcd's settings can be read from the unit.

use super::{container::Container, unit_lines::Statement};
use std::{fs::File, io::Read as _, os::unix::fs::PermissionsExt as _, path::Path};

/// How a unit starts etcd.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Launch {
    /// It runs etcd itself.
    Direct,
    /// A shell runs etcd and does nothing else, as in `bash -c "GOMAXPROCS=$(nproc) /usr/bin/etcd"`.
    Shell {
        etcd: String,
    },
    Container(Box<Container>),
    /// Any other program, which may set anything.
    Script {
        names_etcd: bool,
    },
}

impl Launch {
    /// Also returns the words that contain etcd's flags. `line` is the program with its arguments, from `source`.
    pub(crate) fn of(line: &[String], source: &Statement) -> (Self, Vec<String>) {
        let Some((program, arguments)) = line.split_first() else {
            return (Self::Script { names_etcd: false }, Vec::new());
        };
        let words = split(&line.join(" "));
        // also one that is called `etcd`, as Kubespray's for Docker is
        let scripts = words.iter().map(Path::new).filter(|file| is_script(file));
        let script: Vec<Statement> = scripts.flat_map(Statement::all_in).collect();
        // A script may use containers for something else. One that hides etcd's is found while etcd runs.
        let in_text = |text: &str, source: &Statement| {
            let mut commands =
                text.split([';', '&']).filter(|command| command.to_lowercase().contains("etcd"));
            commands.find_map(|command| Container::find(&split(command), source, true))
        };
        let runs_etcd = script.iter().any(|line| call_of_etcd(&split(&line.text())).is_some());
        let container = Container::find(line, source, false)
            .or_else(|| in_text(&line.join(" "), source))
            .filter(|_| !is_etcd(program))
            .or_else(|| {
                script.iter().find_map(|line| in_text(&line.text(), line)).filter(|_| !runs_etcd)
            });
        if let Some(container) = container {
            let words = container.command.clone();
            return (Self::Container(Box::new(container)), words);
        }
        if is_etcd(program) {
            return (Self::Direct, arguments.to_vec());
        }
        if let Some((etcd, words)) = in_shell(program, arguments) {
            return (Self::Shell { etcd }, words);
        }
        let names_etcd =
            calls_etcd(&words) || script.iter().any(|line| calls_etcd(&split(&line.text())));
        (Self::Script { names_etcd }, split(&arguments.join(" ")))
    }

    /// Whether it seems to be etcd that is started.
    pub(crate) fn leads_to_etcd(&self) -> bool {
        match self {
            Self::Direct | Self::Shell { .. } => true,
            // an image has its tag or digest behind its name
            Self::Container(container) => {
                container.command.iter().any(|word| word.split([':', '@']).any(is_etcd))
            }
            Self::Script { names_etcd } => *names_etcd,
        }
    }
}

fn is_etcd(program: &str) -> bool {
    program.rsplit('/').next() == Some("etcd")
}

/// Splits a command line at all whitespace, even inside quotes, which may hold a command as in `su -c "etcd ..."`.
fn split(text: &str) -> Vec<String> {
    text.replace(['"', '\'', ';'], "").split_whitespace().map(ToOwned::to_owned).collect()
}

fn is_script(file: &Path) -> bool {
    let mut begin = [0; 2];
    file.is_absolute()
        && file.is_file()
        && File::open(file).and_then(|mut file| file.read_exact(&mut begin)).is_ok()
        && begin == *b"#!"
}

/// etcd's program and arguments, if the words are a call of it that changes none of its variables.
fn call_of_etcd(words: &[String]) -> Option<(String, Vec<String>)> {
    let comes_before =
        |word: &&String| *word == "exec" || word.contains('=') && !word.starts_with("ETCD");
    let mut rest = words.iter().skip_while(comes_before);
    let program = rest.next().filter(|program| is_etcd(program))?;
    Some((program.clone(), rest.cloned().collect()))
}

/// Users, directories and files of settings are called `etcd` too.
fn calls_etcd(words: &[String]) -> bool {
    let is_program = |word: &str| {
        let found = Path::new(word).metadata();
        word.starts_with('/')
            && found.is_ok_and(|file| file.is_file() && file.permissions().mode() & 0o111 != 0)
    };
    call_of_etcd(words).is_some() || words.iter().any(|word| is_etcd(word) && is_program(word))
}

/// etcd's program and arguments, if this is a shell that only runs etcd. Invalid quoting counts as a script.
fn in_shell(program: &str, arguments: &[String]) -> Option<(String, Vec<String>)> {
    let [option, text] = arguments else { return None };
    let is_shell =
        matches!(program.rsplit('/').next(), Some("sh" | "bash" | "dash")) && option == "-c";
    let does_more = text.replace("$(nproc)", "").contains([';', '&', '|', '`', '(', '\n']);
    call_of_etcd(&shlex::split(text)?).filter(|_| is_shell && !does_more)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_shell_that_may_change_etcds_variables_is_a_script() {
        let of = |text: &str| {
            Launch::of(&["/bin/sh", "-c", text].map(String::from), &Statement::default())
        };
        assert_eq!(
            of("GOMAXPROCS=$(nproc) exec etcd --name=\"a b\""),
            (Launch::Shell { etcd: "etcd".into() }, vec!["--name=a b".into()])
        );
        for text in [
            "ETCD_NAME=b etcd",
            ". /etc/default/etcd; etcd",
            "etcd --name=$(hostname)",
            "etcd --data-dir='/srv/etcd data",
            "docker start exporter; exec ionice /usr/bin/etcd",
        ] {
            assert!(matches!(of(text).0, Launch::Script { .. }), "{text}");
        }
        assert!(!of("chown etcd /var/lib/etcd").0.leads_to_etcd());
        assert!(of("docker run --name x localhost/etcd:v3").0.leads_to_etcd());
    }
}
