//! Tests of operating a cluster: creating, growing, upgrading, saving and recovering it.

mod backup;
mod bounds;
mod copies;
mod diagnosis;
mod events;
mod exhaustion;
mod formats;
mod founding;
mod growth;
mod held_tasks;
mod histories;
mod newcomers;
mod problems;
mod rebuilt;
mod recover;
mod restored_jobs;
mod same_answers;
mod service;
mod snapshots;
mod upgrade;
mod voters;
mod year;
