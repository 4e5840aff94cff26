//! `tenure fence`: files that reject writes with an outdated fencing token, for scripts that run under `tenure lock` or
//! `tenure elect`.

use std::io::Read;
use std::path::PathBuf;

use serde_json::json;
use tenure_api::diagnostic::{Code, Diagnostic};
use tenure_protocol::Fence;
use tenure_sdk::coordination::fenced;
use tenure_sdk::coordination::fenced::File;

use crate::shell::exit::Exit;
use crate::shell::frame::CommandFrame;
use crate::shell::output::Format;

/// The verbs under `fence`.
#[derive(Debug, clap::Subcommand)]
pub enum Verb {
    /// Record a fencing token for a file; exits with 6 if a higher token is already recorded
    Check(FencedFileArgs),
    /// Atomically record a fencing token and replace the file with stdin; exits with 6 if a higher token is already
    /// recorded
    Write(FencedFileArgs),
    /// Print the fencing token that is recorded for a file
    Show {
        /// Protected file
        file: PathBuf,
    },
}

/// The file to protect, and the fence of its writer.
#[derive(Debug, clap::Args)]
pub struct FencedFileArgs {
    /// Protected file; its fencing token is stored in FILE.fence
    file: PathBuf,
    /// Fencing token of the lock or other primitive that the writer holds
    #[arg(long, visible_alias = "fencing-token", env = "TENURE_FENCE", value_name = "NUMBER")]
    fence: u64,
}

pub fn run(verb: Verb, frame: &CommandFrame) -> Result<Exit, Diagnostic> {
    match verb {
        Verb::Check(args) => {
            // Opening the file checks and records the fencing token.
            let file = args.open()?;
            drop(file);
            args.print_fence(frame);
        }
        Verb::Write(args) => {
            let mut content = Vec::new();
            std::io::stdin()
                .read_to_end(&mut content)
                .map_err(|error| Diagnostic::new(Code::Usage, format!("cannot read stdin: {error}")))?;
            args.open()?.write(&content)?;
            args.print_fence(frame);
        }
        Verb::Show { file } => match File::current(&file)? {
            Some(fence) => print_fence(frame, &file, fence),
            None => {
                return Err(Diagnostic::new(
                    Code::NotFound,
                    format!("no fencing token is recorded for {}", file.display()),
                ));
            }
        },
    }
    Ok(Exit::OK)
}

impl FencedFileArgs {
    fn open(&self) -> Result<File, fenced::Error> {
        File::open(&self.file, Fence(self.fence))
    }

    fn print_fence(&self, frame: &CommandFrame) {
        print_fence(frame, &self.file, Fence(self.fence));
    }
}

fn print_fence(frame: &CommandFrame, file: &std::path::Path, fence: Fence) {
    match frame.output.format() {
        Format::Json | Format::Jsonl => frame.output.json(json!({ "file": file.to_string_lossy(), "fence": fence.0 })),
        _ => frame.output.line(fence.0.to_string()),
    }
}
