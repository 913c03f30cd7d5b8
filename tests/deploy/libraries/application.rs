//! Runs one of the programs in `applications/`, each of which uses the limiters of its language, or Traefik.
//!
//! A program's arguments are a Redis URL and a limit. It reads a request from each line of its input: a library, an
//! operation and a user. It responds with a line that starts with an HTTP status, or with `ok` for an operation that
//! decides no request, and continues with what the library reports. Times are rounded to hours.
//!
//! Every library has two operations. `hit` is a request under the limit, in a window that outlasts the test. `brief` is
//! a request under a limit of one a second.

use std::io::{BufRead, BufReader, Write};
use std::process::{Child, ChildStdout, Command, Stdio};

use tollgate_test_support::programs::{python, tool};
use tollgate_test_support::repository;

use super::traefik::Traefik;
use crate::tools::installed;

/// The language of an application.
#[derive(Clone, Copy)]
pub(super) enum Language {
    Node,
    Python,
    Ruby,
    Php,
    /// Traefik, which is its own application.
    Go,
}

impl Language {
    /// Requires the interpreter and the libraries, and returns the command that runs the application.
    fn command(self) -> Option<Command> {
        let (mut command, program) = match self {
            Self::Node => {
                let mut node = tool("node")?;
                node.env("NODE_PATH", installed("target/node-libraries/node_modules")?);
                (node, "node.cjs")
            }
            Self::Python => (python("python-libraries", &["django_ratelimit", "flask_limiter"])?, "python.py"),
            Self::Ruby => (tool("ruby")?, "ruby.rb"),
            Self::Php => (tool("php")?, "php.php"),
            Self::Go => unreachable!("Traefik needs no interpreter"),
        };
        command.arg(repository("tests/deploy/libraries/applications").join(program));
        Some(command)
    }
}

/// A running application, which is killed when dropped.
pub(super) enum Application {
    Program(Program),
    Traefik(Traefik),
}

/// A running program of `applications/`.
pub(super) struct Program {
    child: Child,
    responses: BufReader<ChildStdout>,
}

impl Application {
    /// Starts an application that counts at a host and port. Returns `None` if its language is not installed.
    pub(super) fn start(language: Language, address: &str, limit: usize) -> Option<Self> {
        match language {
            Language::Go => Traefik::start(address, limit).map(Self::Traefik),
            _ => Program::start(language, address, limit).map(Self::Program),
        }
    }

    /// Sends an operation and its user, such as `hit ann`, and returns the response.
    pub(super) fn call(&mut self, library: &str, request: &str) -> String {
        match self {
            Self::Program(program) => program.call(library, request),
            Self::Traefik(traefik) => traefik.call(request),
        }
    }
}

impl Program {
    fn start(language: Language, address: &str, limit: usize) -> Option<Self> {
        let mut command = language.command()?;
        command.args([format!("redis://{address}"), limit.to_string()]).stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut child = command.spawn().expect("the interpreter starts");
        let responses = BufReader::new(child.stdout.take().expect("its output is piped"));
        Some(Self { child, responses })
    }

    fn call(&mut self, library: &str, request: &str) -> String {
        let requests = self.child.stdin.as_mut().expect("its input is piped");
        writeln!(requests, "{library} {request}").expect("the application runs");

        let mut response = String::new();
        self.responses.read_line(&mut response).expect("the response is text");
        assert!(!response.is_empty(), "the application exited at: {library} {request}");
        response.trim().to_owned()
    }
}

/// The first word of a response.
pub(super) fn status(response: &str) -> &str {
    response.split_once(' ').map_or(response, |(status, _)| status)
}

impl Drop for Program {
    fn drop(&mut self) {
        // It may have exited already.
        drop(self.child.kill());
        drop(self.child.wait());
    }
}
