//! Kubernetes objects, as helm and kustomize render them.

use serde_json::Value;
use tollgate_test_support::programs::tool;

use crate::files::deployed;
use crate::tools::{run, scratch, try_run, write};

/// The objects of one release.
pub(crate) struct Manifests(pub(crate) Vec<Value>);

impl Manifests {
    pub(crate) fn parse(yaml: &str) -> Self {
        let documents = yaml.trim_start_matches("---\n").split("\n---\n");
        Self(documents.map(|document| serde_saphyr::from_str(document).expect("it is YAML")).collect())
    }

    /// The release `limits` in the namespace `shop`; `None` without helm.
    pub(crate) fn render(values: &Value) -> Option<Self> {
        let rendered = helm(&["template", "limits", "--namespace", "shop"], values)?;
        Some(Self::parse(&rendered.unwrap_or_else(|output| panic!("helm template: {output}"))))
    }

    /// The first object of a kind.
    pub(crate) fn of_kind(&self, kind: &str) -> &Value {
        self.0.iter().find(|object| object["kind"] == kind).unwrap_or_else(|| panic!("there is no {kind}"))
    }

    pub(crate) fn named(&self, kind: &str, name: &str) -> &Value {
        let found = self.0.iter().find(|object| object["kind"] == kind && object["metadata"]["name"] == name);
        found.unwrap_or_else(|| panic!("there is no {kind} {name}"))
    }

    pub(crate) fn pod_template(&self) -> &Value {
        &self.of_kind("StatefulSet")["spec"]["template"]
    }

    pub(crate) fn container(&self) -> &Value {
        &self.pod_template()["spec"]["containers"][0]
    }

    /// Checks the objects against the strict schemas. There are none for those of the Prometheus Operator.
    pub(crate) fn validate(&self) {
        let Some(mut validator) = tool("kubernetes-validate") else { return };
        let built_in = self.0.iter().filter(|object| object["apiVersion"] != "monitoring.coreos.com/v1");
        let documents: Vec<_> = built_in.map(Value::to_string).collect();
        let folder = scratch();
        write(&folder.path().join("all.yaml"), documents.join("\n---\n"));

        // An unknown kind is only a warning, so the exit code is not enough.
        let report = run(validator.args(["--strict", "all.yaml"]).current_dir(&folder));
        assert_eq!(report.matches(" passed ").count(), documents.len(), "{report}");
    }
}

/// Runs helm on the chart with these values; `None` without helm.
pub(crate) fn helm(arguments: &[&str], values: &Value) -> Option<Result<String, String>> {
    let folder = scratch();
    let file = folder.path().join("values.yaml");
    write(&file, values.to_string());
    Some(try_run(tool("helm")?.args(arguments).arg(deployed("helm/tollgate")).arg("--values").arg(file)))
}
