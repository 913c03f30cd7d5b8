//! Normalizes paths, so that another spelling of a path cannot bypass its limit.

#![warn(missing_docs)]

use std::borrow::Cow;

use percent_encoding::{percent_decode, percent_encode_byte};

/// Decodes each escape once, merges slashes, resolves dot segments (RFC 3986, 5.2.4) and escapes the bytes that a
/// path cannot contain. `%2F` counts as a slash, because many applications route by the decoded path.
pub fn normalize(path: &[u8]) -> Cow<'_, str> {
    if is_normal(path)
        && let Ok(path) = str::from_utf8(path)
    {
        return path.into();
    }

    let decoded: Cow<'_, [u8]> = percent_decode(path).into();
    let (mut normal, mut is_directory) = (String::with_capacity(path.len() + 1), true);
    for segment in decoded.split(|byte| *byte == b'/') {
        is_directory = matches!(segment, b"" | b"." | b"..");
        if segment == b".." {
            normal.truncate(normal.rfind('/').unwrap_or(0));
        } else if !is_directory {
            normal.push('/');
            for &byte in segment {
                if is_literal(byte) { normal.push(byte.into()) } else { normal.push_str(percent_encode_byte(byte)) }
            }
        }
    }
    if is_directory {
        normal.push('/');
    }
    normal.into()
}

/// Returns whether a path has both `%2F` and a `..` segment, which applications resolve to different directories.
pub fn is_ambiguous(path: &[u8]) -> bool {
    path.contains(&b'%')
        && path.windows(3).any(|escape| escape.eq_ignore_ascii_case(b"%2f"))
        && Cow::from(percent_decode(path)).split(|byte| *byte == b'/').any(|segment| segment == b"..")
}

/// Removes the parameters of each segment, as in `/cart;jsessionid=1`. Servlet containers do that before they decode and
/// resolve a path, and other servers do not. `%3B` starts parameters too, because a proxy may decode it.
///
/// Returns `None` if the path has no parameters.
pub fn without_parameters(path: &[u8]) -> Option<Vec<u8>> {
    parameters_start(path)?;
    let segments = path.split(|byte| *byte == b'/');
    let names = segments.map(|segment| parameters_start(segment).map_or(segment, |start| &segment[..start]));
    Some(names.collect::<Vec<_>>().join(&b'/'))
}

fn parameters_start(text: &[u8]) -> Option<usize> {
    (0..text.len()).find(|at| matches!(text[*at..], [b';', ..] | [b'%', b'3', b'b' | b'B', ..]))
}

/// Recognizes most paths that need no change.
fn is_normal(path: &[u8]) -> bool {
    path.starts_with(b"/") && path.windows(2).all(|pair| is_literal(pair[1]) && !matches!(pair, b"//" | b"/."))
}

/// Returns whether a path may contain this byte without an escape (RFC 3986, 3.3).
fn is_literal(byte: u8) -> bool {
    matches!(byte, b'a'..=b'z' | b'&'..=b';' | b'@'..=b'Z' | b'!' | b'$' | b'=' | b'_' | b'~')
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_spelling_has_one_stable_normal_form() {
        for (path, expected) in [
            (&b"/login"[..], "/login"),
            (b"", "/"),
            (b"login", "/login"),
            (b"//a///b/", "/a/b/"),
            (b"/a/./b/../../../c", "/c"),
            (b"/a/b/..", "/a/"),
            (b"/a/%2e%2E/%6cogin", "/login"),
            (b"/a%2fb%3Ac", "/a/b:c"),
            (b"/.well-known/...", "/.well-known/..."),
            (b"/caf%c3%a9", "/caf%C3%A9"),
            ("/café".as_bytes(), "/caf%C3%A9"),
            (b"/%252e%zz%", "/%252e%25zz%25"),
            (b"/\xff%00 %3f\\", "/%FF%00%20%3F%5C"),
        ] {
            assert_eq!(normalize(path), expected);
            assert_eq!(normalize(expected.as_bytes()), expected);
        }
    }

    #[test]
    fn parameters_end_at_a_literal_slash() {
        for (path, expected) in [
            ("/login%3F", None),
            ("/;a/login", Some("//login")),
            ("/api;a=1;b/orders;c", Some("/api/orders")),
            ("/api%3ba/orders", Some("/api/orders")),
            ("/;a%2Fb/login", Some("//login")),
            ("/static/..;/login", Some("/static/../login")),
        ] {
            assert_eq!(without_parameters(path.as_bytes()).as_deref(), expected.map(str::as_bytes), "{path}");
        }
    }
}
