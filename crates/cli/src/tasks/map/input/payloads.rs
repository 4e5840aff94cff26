//! The input of the task for a line or a row.

use serde_json::{Value, json};
use tenure_api::diagnostic::Diagnostic;
use tenure_sdk::handler::exec::ExecPayload;

use super::files::LineFiles;
use crate::tasks::map::template::{Template, index};
use crate::tasks::sending::SentPath;

/// The way in which cells become the input of a task.
pub(super) enum PayloadFormat {
    /// A command for the task type `exec`. `exec` has the fields that all lines share.
    Command { template: Template, exec: Box<ExecPayload>, files: Box<LineFiles> },
    /// The unchanged line.
    Line,
    /// A JSON array of strings.
    Array,
    /// A JSON object of strings, with these names.
    Object(Vec<String>),
}

impl PayloadFormat {
    /// Returns the format `Object` for this header. A column without a name is named by its number.
    pub(super) fn objects(header: &[String]) -> Result<Self, Diagnostic> {
        let name = |(number, name): (usize, &String)| if name.is_empty() { number.to_string() } else { name.clone() };
        let names: Vec<String> = (1..).zip(header).map(name).collect();
        // If two columns had the same name, the object would lose one of them.
        names.iter().try_for_each(|name| index(name, &names).map(drop))?;
        Ok(Self::Object(names))
    }

    /// Returns the task input for the cells of a line, and the files that the line sends. The error is the reason why
    /// the line cannot run.
    pub(super) fn for_line(&self, line: u64, cells: &[Vec<u8>]) -> Result<(Vec<u8>, Vec<SentPath>), String> {
        let (json, sent) = match self {
            Self::Command { template, exec, files } => {
                let ExecPayload { folder, real_folder, env, short_result, .. } = &**exec;
                let mut exec = json!({ "command": template.command(line, cells)? });
                if folder.is_some() {
                    exec["folder"] = json!(folder);
                }
                if real_folder.is_some() {
                    exec["real_folder"] = json!(real_folder);
                }
                if !env.is_empty() {
                    exec["env"] = json!(env);
                }
                if *short_result {
                    exec["short_result"] = Value::Bool(true);
                }
                let (sent, files) = files.read_for_line(line, cells)?;
                files.add_to_json(&mut exec);
                (exec, sent)
            }
            Self::Line => return Ok((cells.concat(), Vec::new())),
            Self::Array => (Value::Array(strings(cells).collect()), Vec::new()),
            Self::Object(names) => (Value::Object(names.iter().cloned().zip(strings(cells)).collect()), Vec::new()),
        };
        Ok((json.to_string().into_bytes(), sent))
    }
}

/// Returns the cells of a table, which was decoded, as JSON strings.
fn strings(cells: &[Vec<u8>]) -> impl Iterator<Item = Value> {
    cells.iter().map(|cell| Value::from(String::from_utf8_lossy(cell)))
}
