//! Reads client settings from environment variables.

use tollgate_api::Secret;

use crate::Options;

/// Address of a node on this machine with the default configuration.
const DEFAULT_URL: &str = "http://127.0.0.1:8080";

/// Returns the node URLs and options. An empty variable counts as unset.
pub(crate) fn connection(variable: impl Fn(&str) -> Option<String>) -> (Vec<String>, Options) {
    let variable = |name| variable(name).map(|value| value.trim().to_owned()).filter(|value| !value.is_empty());
    let urls = variable("TOLLGATE_URL").unwrap_or_else(|| DEFAULT_URL.to_owned());
    let options = Options {
        token: variable("TOLLGATE_TOKEN").map(Secret::new),
        ca_file: variable("TOLLGATE_CA_FILE").map(Into::into),
        ..Options::default()
    };
    (urls.split(',').map(|url| url.trim().to_owned()).collect(), options)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn variables_name_the_nodes_the_token_and_the_authorities() {
        let local = || vec![DEFAULT_URL.to_owned()];
        let defaults = Options::default();
        let with_token = Options { token: Some(Secret::new("tg_1")), ..Options::default() };
        let with_ca = Options { ca_file: Some("ca.pem".into()), ..Options::default() };
        for (name, value, expected) in [
            (
                "TOLLGATE_URL",
                "http://a:1, http://b:2",
                (vec!["http://a:1".to_owned(), "http://b:2".to_owned()], &defaults),
            ),
            ("TOLLGATE_URL", " ", (local(), &defaults)),
            ("TOLLGATE_TOKEN", "tg_1\n", (local(), &with_token)),
            ("TOLLGATE_TOKEN", "", (local(), &defaults)),
            ("TOLLGATE_CA_FILE", "ca.pem", (local(), &with_ca)),
        ] {
            let (urls, options) = connection(|asked| (asked == name).then(|| value.to_owned()));
            assert_eq!((urls, &options), expected, "{name}={value:?}");
        }
    }
}
