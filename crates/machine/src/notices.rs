//! Messages for the user whose command is running. They go to standard error, unless the agent runs the operation for a
//! caller.

use std::{cell::OnceCell, fmt::Display};

type Receiver = Box<dyn Fn(&str)>;

thread_local! {
    static RECEIVER: OnceCell<Receiver> = const { OnceCell::new() };
}

/// Passes all further messages of this thread to `receiver`. Each operation of the agent has a thread of its own.
pub fn redirect(receiver: impl Fn(&str) + 'static) {
    RECEIVER.with(|cell| drop(cell.set(Box::new(receiver))));
}

/// Reports a warning.
pub fn warn(message: impl Display) {
    report(format_args!("warning: {message}"));
}

/// Reports a message, which may quote a file or a server, without control characters.
#[allow(clippy::print_stderr, reason = "the user's terminal, or the agent's log")]
pub fn report(message: impl Display) {
    let text = message.to_string().replace(|character: char| character.is_control() && character != '\n', " ");
    RECEIVER.with(|cell| cell.get().map_or_else(|| eprintln!("{text}"), |receiver| receiver(&text)));
}
