//! Parses and runs the Dockerfile without a container engine.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;
use std::process::Command;

use tollgate_test_support::repository;

use crate::files::read;
use crate::tools::{run, shell};

/// Instructions of the two stages, each a keyword and its arguments.
pub(crate) struct Dockerfile {
    build: Vec<(String, String)>,
    image: Vec<(String, String)>,
}

impl Dockerfile {
    pub(crate) const CA_ROOTS: &str = "/etc/ssl/certs/ca-certificates.crt";

    pub(crate) fn read() -> Self {
        let text = read("docker/Dockerfile").replace("\\\n", "");
        let lines = text.lines().filter(|line| !line.starts_with('#')).filter_map(|line| line.split_once(' '));
        let mut build: Vec<_> = lines.map(|(keyword, rest)| (keyword.to_owned(), rest.to_owned())).collect();
        let image = build.split_off(build.iter().rposition(|(keyword, _)| keyword == "FROM").expect("it has stages"));
        Self { build, image }
    }

    /// Arguments of the last instruction with this keyword.
    pub(crate) fn last(&self, keyword: &str) -> &str {
        let found = self.build.iter().chain(&self.image).rfind(|(other, _)| other == keyword);
        &found.unwrap_or_else(|| panic!("the Dockerfile has no {keyword}")).1
    }

    /// The words of `ENTRYPOINT`, `CMD` or `HEALTHCHECK`.
    pub(crate) fn command(&self, keyword: &str) -> Vec<String> {
        let list = self.last(keyword).trim_start_matches(|letter| letter != '[');
        serde_json::from_str(list).expect("the image has no shell, so commands are lists")
    }

    pub(crate) fn environment(&self) -> BTreeMap<String, String> {
        let pairs = self.last("ENV").split_whitespace().map(|pair| pair.split_once('=').expect("it is NAME=VALUE"));
        pairs.map(|(name, value)| (name.to_owned(), value.to_owned())).collect()
    }

    /// Runs only the `COPY` instructions of the first stage.
    pub(crate) fn copy_sources(&self, work: &Path) {
        self.build.iter().filter(|(keyword, _)| keyword == "COPY").for_each(|(_, rest)| copy_from_context(rest, work));
    }

    /// Runs the first stage, with this machine as its base image and `work` as its `WORKDIR`.
    pub(crate) fn build(&self, work: &Path, arguments: &BTreeMap<&str, &str>) {
        let mut declared = BTreeMap::new();
        for (keyword, rest) in &self.build {
            match keyword.as_str() {
                "FROM" | "WORKDIR" => {}
                "ARG" => {
                    let (name, default) = rest.split_once('=').unwrap_or((rest, ""));
                    declared.insert(name, arguments.get(name).copied().unwrap_or(default));
                }
                "COPY" => copy_from_context(rest, work),
                "RUN" => drop(run(shell(rest).current_dir(work).envs(&declared))),
                other => panic!("this test cannot run {other}"),
            }
        }
    }

    /// Runs the `COPY` instructions of the second stage into the empty folder `root`.
    pub(crate) fn assemble(&self, work: &Path, root: &Path) {
        assert_eq!(self.last("FROM"), "scratch");
        for (_, rest) in self.image.iter().filter(|(keyword, _)| keyword == "COPY") {
            let words: Vec<_> = rest.split_whitespace().collect();
            let ["--from=build", options @ .., source, "/"] = &words[..] else { panic!("cannot run COPY {rest}") };
            let owner = options.iter().find_map(|option| option.strip_prefix("--chown=")).unwrap_or("0:0");
            let source = Path::new(source).strip_prefix(self.last("WORKDIR")).expect("it is below WORKDIR");
            let script = r#"chown -R "$1" "$2"; cp -a "$2"/* "$3"; chmod 755 "$3""#;
            run(shell(script).arg(owner).arg(work.join(source)).arg(root));
        }
    }
}

/// Runs a `COPY` from the repository. Timestamps are kept, so that cargo rebuilds only what changed.
fn copy_from_context(arguments: &str, work: &Path) {
    let ignored = fs::read_to_string(repository(".dockerignore")).expect("it can be read");
    let (sources, target) = arguments.rsplit_once(' ').expect("COPY has a target");
    fs::create_dir_all(work.join(target).components().as_path()).expect("the target can be made");
    for source in sources.split(' ') {
        assert!(ignored.lines().any(|line| line == format!("!{source}")), ".dockerignore hides {source}");
        let path = repository(source);
        let content = if path.is_dir() { path.join(".") } else { path };
        run(Command::new("cp").arg("-a").arg(content).arg(work.join(target)));
    }
}
