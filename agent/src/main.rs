//! The program `requorum`, which is also installed as `etcdadm`.

fn main() -> std::process::ExitCode {
    agent::main()
}
