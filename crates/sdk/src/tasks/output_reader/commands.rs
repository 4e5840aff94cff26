//! Loads the whole output of children that are commands. If a command prints a lot, its result contains only the end of
//! the output, and names the file on a node that has all of it.
//!
//! # Invariants
//!
//! * Each attempt gets the same result or an error, because only the stored results decide which files are loaded.
//! * A `stdout` is whole or `null`.

use bytes::Bytes;
use serde_json::{Map, Value, json};
use tenure_api::types::encoded;
use tenure_protocol::TaskId;
use tenure_state::{TaskState, TaskView};

use crate::client::Client;
use crate::error::Error;
use crate::handler::exec::{self, Cut};
use crate::handler::outputs::{OutputFiles, OutputStream};
use crate::tasks::output_reader;

/// Loads the output files of one step's children.
pub(crate) struct Commands<'a> {
    client: &'a Client,
    /// The number of bytes that it may still load.
    bytes_left: u64,
}

impl<'a> Commands<'a> {
    pub(crate) fn new(client: &'a Client) -> Self {
        Self { client, bytes_left: LOADED_MAX }
    }

    /// Puts the files of a child into its result, if it is a command that has succeeded.
    pub(crate) async fn complete(&mut self, child: &mut TaskView) -> Result<(), Error> {
        if child.kind == exec::KIND
            && let TaskState::Done { output, .. } = &mut child.state
            && let Some(cut) = Cut::parse(output)
        {
            *output = self.with_whole_output(child.id, output, cut).await?;
        }
        Ok(())
    }

    /// Returns a command's result with the contents of its output files, as far as they fit into `bytes_left`. `cut`
    /// has the number of bytes that the result lacks of each stream.
    async fn with_whole_output(&mut self, task: TaskId, result: &[u8], mut cut: Cut) -> Result<Bytes, Error> {
        let files = OutputFiles::parse(result);
        let mut report: Map<String, Value> =
            serde_json::from_slice(result).map_err(|error| Error::Codec(error.to_string()))?;
        for (stream, missing_bytes) in
            [(OutputStream::Stdout, &mut cut.stdout_bytes), (OutputStream::Stderr, &mut cut.stderr_bytes)]
        {
            // Skip a stream that has no file, or whose file does not fit.
            let Some(left_after) = files.of(stream).and_then(|file| self.bytes_left.checked_sub(file.bytes)) else {
                continue;
            };
            let (text, encoding) = encoded(&self.load(task, stream).await?);
            report.extend([(stream.to_string(), text.into()), (format!("{stream}_encoding"), json!(encoding))]);
            report.remove(&format!("{stream}_file"));
            (self.bytes_left, *missing_bytes) = (left_after, 0);
        }
        // The handler must not take the end of the output for all of it.
        if cut.stdout_bytes > 0 {
            report.insert("stdout".into(), Value::Null);
        }
        report.remove("cut");
        report.extend((cut != Cut::default()).then(|| ("cut".to_owned(), json!(cut))));
        Ok(Value::Object(report).to_string().into())
    }

    async fn load(&self, task: TaskId, stream: OutputStream) -> Result<Vec<u8>, Error> {
        let (mut reader, mut content) = (output_reader::open(self.client, task, stream).await?, Vec::new());
        while let Some(part) = reader.next().await? {
            content.extend_from_slice(&part);
        }
        Ok(content)
    }
}

/// The size of all files that one step loads into memory, in bytes.
const LOADED_MAX: u64 = 256 * 1024 * 1024;
