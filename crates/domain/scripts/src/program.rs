//! Compiles a script.
//!
//! Luau's `..` prints more digits than that of Lua 5.1, and can build a string of any length. So `a .. b` is compiled as
//! `a .. JOINER .. b`, which has the same precedence. The joiner's metamethod in `library.luau` does the work.

use mlua::chunk::Compiler;

use crate::bounds::{MAX_OPERAND_BYTES, MAX_SOURCE_BYTES};

/// The global that holds the joiner. A script that declared this name would bypass it, so none may mention it.
pub(crate) const JOINER: &str = "__tollgate_joiner";

/// The flags of a shebang that only permit what Tollgate never does, or forbid what it lacks.
const INERT_FLAGS: [&str; 4] = ["allow-oom", "allow-stale", "no-cluster", "allow-cross-slot-keys"];

/// The reason why a script cannot run, without an error code.
#[derive(Clone, Debug, Eq, PartialEq, thiserror::Error)]
#[error("{0}")]
pub struct CompileError(String);

/// A compiled script.
pub(crate) struct Program {
    pub(crate) bytecode: Vec<u8>,
    /// Whether the script may write according to its shebang; `None` if it has none.
    pub(crate) declares_writes: Option<bool>,
    /// See [`MAX_OPERAND_BYTES`].
    pub(crate) max_string_bytes: usize,
}

/// Checks that a script compiles.
///
/// # Errors
/// Fails if the script is too large, or has an invalid shebang or syntax.
pub fn check(source: &[u8]) -> Result<(), CompileError> {
    Program::compile(source).map(drop)
}

impl Program {
    pub(crate) fn compile(source: &[u8]) -> Result<Self, CompileError> {
        if source.len() > MAX_SOURCE_BYTES {
            return Err(CompileError(format!("the script exceeds the limit of {MAX_SOURCE_BYTES} bytes")));
        }
        let (declares_writes, body) = split_shebang(source)?;
        let (code, max_string_bytes) = rewrite(body)?;

        // Optimization takes longer than a script runs.
        let bytecode = Compiler::new().set_optimization_level(0).compile(code).map_err(|error| match error {
            mlua::Error::SyntaxError { message, .. } => syntax_error(&message),
            other => CompileError(other.to_string()),
        })?;
        Ok(Self { bytecode, declares_writes, max_string_bytes })
    }
}

/// Parses a first line such as `#!lua flags=no-writes`. The body keeps its line numbers.
fn split_shebang(source: &[u8]) -> Result<(Option<bool>, &[u8]), CompileError> {
    if !source.starts_with(b"#!") {
        return Ok((None, source));
    }
    let end = find(source, b"\n").ok_or_else(|| CompileError("Invalid script shebang".to_owned()))?;
    let line = String::from_utf8_lossy(&source[..end]);
    let mut words = line.split_ascii_whitespace();
    if let Some(engine) = words.next().filter(|engine| *engine != "#!lua") {
        return Err(CompileError(format!("Unexpected engine in script shebang: {engine}")));
    }

    let mut declares_writes = true;
    for option in words {
        let flags = option.strip_prefix("flags=");
        let flags = flags.ok_or_else(|| CompileError(format!("Unknown lua shebang option: {option}")))?;
        for flag in flags.split_terminator(',').filter(|flag| !INERT_FLAGS.contains(flag)) {
            if flag != "no-writes" {
                return Err(CompileError(format!("Unexpected flag in script shebang: {flag}")));
            }
            declares_writes = false;
        }
    }
    Ok((Some(declares_writes), &source[end..]))
}

/// Inserts the joiner, and removes comments, which can hold directives for Luau's compiler. Returns the code, and the
/// maximum length of its strings.
fn rewrite(mut rest: &[u8]) -> Result<(Vec<u8>, usize), CompileError> {
    let (mut code, mut operators, mut longest_literal) = (Vec::with_capacity(rest.len()), 0, 0);
    while !rest.is_empty() {
        let error = |reason: &str| {
            let line = 1 + code.iter().filter(|byte| **byte == b'\n').count();
            syntax_error(&format!("{line}: {reason}"))
        };
        let (kind, length) = next_token(rest).ok_or_else(|| error("unfinished string or comment"))?;
        let token = rest.split_off(..length).unwrap_or_default();
        match (kind, token) {
            (Token::Comment, _) => {
                code.push(b' ');
                code.extend(token.iter().filter(|byte| **byte == b'\n'));
                continue;
            }
            (Token::Literal, _) => longest_literal = longest_literal.max(length),
            (Token::Other, b"..") => code.extend([b" .. ", JOINER.as_bytes(), b" "].concat()),
            (Token::Other, b"+" | b"-" | b"*" | b"/" | b"%" | b"^" | b"<" | b">") => operators += 1,
            // A numeric loop converts its three operands.
            (Token::Other, b"for") => operators += 3,
            // Luau would concatenate in backticks, and would take a zero byte for the end of the script.
            (Token::Other, b"`" | b"\0") => return Err(error("unexpected symbol")),
            (Token::Other, name) if name == JOINER.as_bytes() => return Err(error("reserved name")),
            (Token::Other, _) => {}
        }
        code.extend(token);
    }

    let max_string_bytes = MAX_OPERAND_BYTES / operators.max(1);
    if longest_literal > max_string_bytes {
        return Err(CompileError(format!("the script exceeds its limit of {max_string_bytes} bytes in a string")));
    }
    Ok((code, max_string_bytes))
}

#[derive(Clone, Copy)]
enum Token {
    Comment,
    Literal,
    Other,
}

/// Returns the kind and length of the first token, or `None` if it does not end.
fn next_token(text: &[u8]) -> Option<(Token, usize)> {
    let span = |belongs: fn(&u8) -> bool| text.iter().take_while(|byte| belongs(byte)).count();
    Some(match text {
        [b'-', b'-', rest @ ..] if bracket_level(rest).is_some() => (Token::Comment, 2 + bracketed_length(rest)?),
        [b'-', b'-', ..] => (Token::Comment, span(|byte| !b"\r\n".contains(byte))),
        [b'[', ..] if bracket_level(text).is_some() => (Token::Literal, bracketed_length(text)?),
        [quote @ (b'"' | b'\''), ..] => {
            let mut end = 1;
            while text.get(end)? != quote {
                end += if text[end] == b'\\' { 2 } else { 1 };
            }
            (Token::Literal, end + 1)
        }
        [b'.', ..] => (Token::Other, span(|byte| *byte == b'.').min(3)),
        _ => (Token::Other, span(|byte| byte.is_ascii_alphanumeric() || *byte == b'_').max(1)),
    })
}

/// Returns the number of equals signs if `text` opens a long bracket, such as `[==[`.
fn bracket_level(text: &[u8]) -> Option<usize> {
    let rest = text.strip_prefix(b"[")?;
    let level = rest.iter().take_while(|byte| **byte == b'=').count();
    (rest.get(level) == Some(&b'[')).then_some(level)
}

fn bracketed_length(text: &[u8]) -> Option<usize> {
    let closing = [b"]", &*b"=".repeat(bracket_level(text)?), b"]"].concat();
    Some(find(&text[closing.len()..], &closing)? + 2 * closing.len())
}

fn find(text: &[u8], part: &[u8]) -> Option<usize> {
    text.windows(part.len()).position(|window| window == part)
}

/// `message` starts with a line number.
fn syntax_error(message: &str) -> CompileError {
    CompileError(format!("Error compiling script (new function): user_script:{message}"))
}
