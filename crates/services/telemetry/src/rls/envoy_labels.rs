//! Derives the labels that envoyproxy/ratelimit gives to the statistics of a rule.

/// Joins a domain and a rule with dots. Colons, bars and the dots of IPv4 addresses become underscores.
pub(super) fn stat_name(domain: &str, rule: &str) -> String {
    let name = format!("{domain}.{rule}").replace([':', '|'], "_");
    let (mut sanitized, mut rest) = (String::with_capacity(name.len()), name.as_str());
    while let Some(first) = rest.chars().next() {
        let address_length = address_length(rest.as_bytes());
        let (head, tail) = rest.split_at(address_length.unwrap_or(first.len_utf8()));
        sanitized
            .extend(head.chars().map(|letter| if letter == '.' && address_length.is_some() { '_' } else { letter }));
        rest = tail;
    }
    sanitized
}

/// Returns the length of the four groups of one to three digits that `text` starts with.
fn address_length(text: &[u8]) -> Option<usize> {
    let mut end = 0;
    for group in 0..4 {
        if group > 0 {
            end += text.get(end).filter(|byte| **byte == b'.').map(|_| 1)?;
        }
        end += Some(text[end..].iter().take(3).take_while(|byte| byte.is_ascii_digit()).count()).filter(|n| *n > 0)?;
    }
    Some(end)
}

/// The first three parts of a name are its labels, so rules that differ only at a deeper level share their series.
pub(super) fn of(stat_name: &str) -> Vec<(&'static str, &str)> {
    ["domain", "key1", "key2"].into_iter().zip(stat_name.split('.')).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_sanitized_and_split_at_dots() {
        for (rule, expected) in [
            ("user", &["web", "user"][..]),
            ("a_b.c.d", &["web", "a_b", "c"]),
            ("ip_10.0.0.1.path_/", &["web", "ip_10_0_0_1", "path_/"]),
            ("ip_::1|é", &["web", "ip___1_é"]),
            ("v_1.2.3", &["web", "v_1", "2"]),
            ("n_1234.5.6.7890", &["web", "n_1234_5_6_7890"]),
        ] {
            let name = stat_name("web", rule);
            assert_eq!(of(&name).into_iter().map(|(_, value)| value).collect::<Vec<_>>(), expected, "{rule}");
        }
    }
}
