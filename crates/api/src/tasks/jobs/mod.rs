//! Named jobs: `/v1/jobs`. A job is a numbered set of tasks, which outlives the client that has added them.

mod answers;
mod requests;

use std::time::Duration;

pub use self::answers::*;
pub use self::requests::*;
use crate::endpoint::{Name, UnparsedBody};
use crate::pages::PageQuery;

endpoints! {
    group "jobs";

    /// List jobs.
    LIST: Endpoint<(), PageQuery, Jobs> = GET "/v1/jobs", "listJobs";

    /// Read the progress of a job.
    GET: Endpoint<Name, JobQuery, Job> = GET "/v1/jobs/{name}", "getJob";

    /// Create a job. If the job already exists, it is compared with the request and left unchanged.
    OPEN: Endpoint<Name, UnparsedBody<NewJob>, Job> = PUT "/v1/jobs/{name}", "openJob", repeatable {
        .optional_body()
    };

    /// Remove a job with its tasks and their results.
    REMOVE: Endpoint<Name, JobIdQuery, Job> = DELETE "/v1/jobs/{name}", "removeJob";

    /// Change settings of a job.
    CONFIGURE: Endpoint<Name, UnparsedBody<ConfigureJob>, Job> = POST "/v1/jobs/{name}/settings", "configureJob", repeatable;

    /// Add tasks to a job atomically. Tasks that the job already has are compared with the request instead of being
    /// added again.
    ADD: Endpoint<Name, UnparsedBody<NewJobTasks>, Job> = POST "/v1/jobs/{name}/tasks", "addJobTasks", repeatable {
        .with(super::parent::document)
    };

    /// Close a job, which declares that all its tasks have been added.
    CLOSE: Endpoint<Name, UnparsedBody<CloseJob>, Job> = POST "/v1/jobs/{name}/close", "closeJob", repeatable;

    /// Run the failed and cancelled tasks of a job again.
    RETRY: Endpoint<Name, UnparsedBody<RetryJob>, RetriedJob> = POST "/v1/jobs/{name}/retry", "retryJob" {
        .optional_body()
    };

    /// Cancel the unfinished tasks of a job.
    CANCEL: Endpoint<Name, UnparsedBody<CancelJob>, Job> = POST "/v1/jobs/{name}/cancel", "cancelJob", repeatable {
        .optional_body()
    };

    /// List the tasks of a job with their results, sorted by number.
    TASKS: Endpoint<Name, JobTasksQuery, JobTasks> = GET "/v1/jobs/{name}/tasks", "listJobTasks";

    /// List the failed and lost tasks of a job, grouped by error.
    FAILURES: Endpoint<Name, (), JobFailures> = GET "/v1/jobs/{name}/failures", "groupJobFailures";

    /// Read the resources that a job requests, and the CPU time and peak memory of its finished commands.
    USAGE: Endpoint<Name, (), JobUsage> = GET "/v1/jobs/{name}/usage", "getJobUsage";

    /// Count the output files of a job, including the files that are missing or have only one copy.
    OUTPUTS: Endpoint<Name, (), JobOutputs> = GET "/v1/jobs/{name}/outputs", "getJobOutputs";

    /// Declare that the outputs of tasks have been saved elsewhere, so that their files can be evicted.
    DELIVER: Endpoint<Name, UnparsedBody<DeliverJobTasks>, Job> = POST "/v1/jobs/{name}/deliver", "deliverJobTasks", repeatable;
}

rows!(Jobs<Job> in jobs);

query! {
    /// The query of [`GET`].
    JobQuery {
        /// The expected id of the job. The request is rejected if the job has a different id, for example because it
        /// was removed and created again.
        id: Option<u64>,
        /// The maximum time to wait for the job to finish, up to one minute.
        wait: Option<Duration>,
    }
}

query! {
    /// The query of [`REMOVE`].
    JobIdQuery {
        /// The expected id of the job. The request is rejected if the job has a different id, for example because it
        /// was removed and created again.
        id: Option<u64>,
    }
}

query! {
    /// The query of [`TASKS`].
    JobTasksQuery {
        /// The expected id of the job. The request is rejected if the job has a different id, for example because it
        /// was removed and created again.
        id: Option<u64>,
        /// The number of the first task to return. The default is 1.
        from: Option<u64>,
        /// The value of `next` from the previous page. It takes precedence over `from`.
        after: Option<u64>,
        /// The maximum number of items: 100 by default, at most 1000. Fewer are returned if the results are large.
        limit: Option<u32>,
        /// Stops before the first task that has not finished.
        ended: bool,
        /// With `ended`: the maximum time to wait until there is a task to return or the job has finished, up to one
        /// minute.
        wait: Option<Duration>,
        /// Selects only failed and lost tasks. Cannot be combined with `ended`.
        failed: bool,
        /// Omits the outputs.
        brief: bool,
        /// Includes inputs and headers, if the client is allowed to submit such tasks. Fewer items are returned if the
        /// inputs are large.
        inputs: bool,
    }
}
