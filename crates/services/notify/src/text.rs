//! Renders notifications from the built-in templates and custom summary templates.
//!
//! Untrusted text, such as labels, is passed as values and never evaluated as a template.

use std::collections::BTreeMap;
use std::fmt;

use minijinja::value::{Serde, Value};
use minijinja::{AutoEscape, Environment, Error, UndefinedBehavior};
use tollgate_alerts::Delivery;

use super::context::{TemplateContext, sample};
use super::printable::one_line;

/// Maximum characters in a summary, which is PagerDuty's limit.
const MOST_SUMMARY: usize = 1_024;
/// Maximum size of a summary template.
const MOST_TEMPLATE_BYTES: usize = 4_096;
/// Maximum evaluation steps: enough to loop over a notification's alerts, and finished within milliseconds.
const FUEL: u64 = 50_000;

const SUMMARY: &str = "summary.txt";
const DETAILS: &str = "details.txt";
const PAGE: &str = "message.html";
/// Name prefix of custom templates, which prevents collisions with built-in ones.
const OF_RULE: &str = "rule/";

/// Templates, ready to render.
pub(super) struct Templates(Environment<'static>);

/// The rendered text of a notification.
pub(super) struct Rendered {
    /// A one-line summary; never empty.
    pub(super) summary: String,
    /// Multi-line details.
    pub(super) details: String,
    /// The summary and details as an HTML page.
    pub(super) page: String,
}

impl Templates {
    /// Compiles the built-in templates and the custom `summaries`, keyed by rule name. Skips invalid templates, because
    /// configuration validation already reports them.
    pub(super) fn new(summaries: &BTreeMap<String, String>) -> Self {
        let mut environment = environment(UndefinedBehavior::Lenient);
        for (name, source) in [
            (SUMMARY, include_str!("templates/summary.txt")),
            (DETAILS, include_str!("templates/details.txt")),
            (PAGE, include_str!("templates/message.html")),
        ] {
            environment.add_template(name, source).expect("the built-in templates are tested");
        }
        for (rule, source) in summaries {
            let _ = environment.add_template_owned(format!("{OF_RULE}{rule}"), source.clone());
        }
        Self(environment)
    }

    /// Renders a notification's summary, details and HTML page.
    pub(super) fn render(&self, delivery: &Delivery, client_url: Option<&str>, runbook: Option<&str>) -> Rendered {
        let mut context = TemplateContext::new(delivery, client_url);
        context.runbook = runbook.map(str::to_owned);
        context.summary = self.summary(delivery, &context);
        context.details = self.rendered(DETAILS, &context).unwrap_or_default();
        let page = self.rendered(PAGE, &context).unwrap_or_default();
        Rendered { summary: context.summary, details: context.details, page }
    }

    /// Renders the rule's custom summary. Falls back to the built-in one if it is missing, fails or is empty.
    fn summary(&self, delivery: &Delivery, context: &TemplateContext) -> String {
        let own = context.alerts.is_some().then(|| delivery.message.content.rule()).flatten();
        let names = own.map(|rule| format!("{OF_RULE}{rule}")).into_iter().chain([SUMMARY.to_owned()]);
        let mut lines =
            names.filter_map(|name| self.rendered(&name, context).ok()).map(|line| one_line(&line, MOST_SUMMARY));
        lines.find(|line| !line.is_empty()).unwrap_or_else(|| context.kind.to_owned())
    }

    fn rendered(&self, name: &str, context: &TemplateContext) -> Result<String, Error> {
        self.0.get_template(name)?.render(Serde(context))
    }
}

impl fmt::Debug for Templates {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("Templates")
    }
}

fn environment(undefined: UndefinedBehavior) -> Environment<'static> {
    let mut environment = Environment::new();
    environment.set_undefined_behavior(undefined);
    environment.set_fuel(Some(FUEL));
    environment.set_auto_escape_callback(|name| if name == PAGE { AutoEscape::Html } else { AutoEscape::None });
    environment
}

/// Checks that a summary template renders for every alert status.
///
/// # Errors
/// Returns a description of the problem, with its line number if known.
pub fn check_summary(source: &str) -> Result<(), String> {
    if source.len() > MOST_TEMPLATE_BYTES {
        return Err(format!("must be at most {MOST_TEMPLATE_BYTES} bytes long"));
    }

    let environment = environment(UndefinedBehavior::Strict);
    let template = environment.template_from_str(source).map_err(|error| problem(&error))?;
    let samples = sample().map(|delivery| Value::from(Serde(TemplateContext::new(&delivery, None))));

    // Also check variables in branches that the samples do not reach.
    let mut unknown: Vec<_> = template.undeclared_variables(true).into_iter().collect();
    unknown.retain(|path| !samples.iter().any(|sample| is_there(sample, path)));
    unknown.retain(|path| !environment.globals().any(|(function, _)| function == path));
    unknown.sort();
    if let Some(path) = unknown.first() {
        return Err(format!("uses `{}`, which is undefined", one_line(path, 64)));
    }

    samples.into_iter().try_for_each(|sample| template.render(sample).map(drop)).map_err(|error| problem(&error))
}

/// True if the variable at `path`, such as `labels.limit`, is defined.
fn is_there(message: &Value, path: &str) -> bool {
    let found = path
        .split('.')
        .try_fold(message.clone(), |value, name| value.get_attr(name).ok().filter(|value| !value.is_undefined()));
    found.is_some()
}

/// Describes a template error without quoting the template.
fn problem(error: &Error) -> String {
    use minijinja::ErrorKind;
    let line = error.line().map_or_else(String::new, |line| format!("line {line}: "));
    let problem = match error.kind() {
        ErrorKind::SyntaxError => "invalid Jinja syntax: incomplete or unknown expression or tag".to_owned(),
        ErrorKind::UndefinedError => "uses an undefined value".to_owned(),
        ErrorKind::UnknownFilter => "uses a filter that does not exist".to_owned(),
        ErrorKind::UnknownTest => "uses a test that does not exist".to_owned(),
        ErrorKind::UnknownFunction => "calls a function that does not exist".to_owned(),
        ErrorKind::OutOfFuel => "exceeds the evaluation step limit".to_owned(),
        kind => format!("cannot be rendered: {kind}"),
    };

    format!("{line}{problem}")
}
