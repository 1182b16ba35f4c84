//! Asks the operator at the terminal before a command changes something.

use crate::render::{self, OutputFormat};
use agent_runtime::exit::{Code, Problem};
use std::io::{self, IsTerminal as _};

/// Succeeds if the answer is yes. `undone`: what is true otherwise, such as "nothing was written".
pub(super) async fn confirm(
    question: &str,
    undone: &str,
    output: OutputFormat,
) -> Result<(), Problem> {
    match ask(question, output).await {
        Some(true) => Ok(()),
        Some(false) => {
            Err(Problem::new(Code::Refused, format!("{undone}, because the answer was not `y`")))
        }
        None => {
            let sentence = format!(
                "{undone}: cannot prompt for confirmation without a terminal or with `-o json`"
            );
            Err(Problem::new(Code::Usage, sentence).next("add --yes, or --dry-run"))
        }
    }
}

/// Whether the answer is yes; `None` if nobody can be asked.
pub(super) async fn ask(question: &str, output: OutputFormat) -> Option<bool> {
    let answer = read_line(&format!("{question} [y/N]"), output).await?;
    Some(matches!(answer.to_lowercase().as_str(), "y" | "yes"))
}

/// The answer without the spaces around it; `None` if nobody can be asked.
pub(super) async fn read_line(question: &str, output: OutputFormat) -> Option<String> {
    if output == OutputFormat::Json || !io::stdin().is_terminal() {
        return None;
    }
    render::notice(question, output);
    // on a thread of its own, so that Ctrl-C still ends the command
    let (send, typed) = tokio::sync::oneshot::channel();
    std::thread::spawn(|| send.send(io::stdin().lines().next().and_then(Result::ok)));
    let answer = typed.await.ok().flatten().unwrap_or_default();
    Some(answer.trim().into())
}
