//! Named jobs: `/v1/jobs`. A job is a numbered set of tasks, which outlives the client that has added them.

mod answers;
mod requests;

use std::time::Duration;

pub use self::answers::*;
pub use self::requests::*;
use crate::endpoint::{Body, Name};
use crate::pages::PageQuery;

endpoints! {
    group "jobs";

    /// List jobs.
    LIST: Endpoint<(), PageQuery, Jobs> = GET "/v1/jobs", "listJobs";

    /// Read the progress of a job.
    GET: Endpoint<Name, JobQuery, Job> = GET "/v1/jobs/{name}", "getJob";

    /// Create a job. An existing one is compared with the request, and does not change.
    OPEN: Endpoint<Name, Body<NewJob>, Job> = PUT "/v1/jobs/{name}", "openJob", repeatable {
        .optional_body()
    };

    /// Remove a job with its tasks and their results.
    REMOVE: Endpoint<Name, JobIdQuery, Job> = DELETE "/v1/jobs/{name}", "removeJob";

    /// Change settings of a job.
    CONFIGURE: Endpoint<Name, Body<ConfigureJob>, Job> = POST "/v1/jobs/{name}/settings", "configureJob", repeatable;

    /// Add tasks to a job, all or none. Those that it has already are compared.
    ADD: Endpoint<Name, Body<NewJobTasks>, Job> = POST "/v1/jobs/{name}/tasks", "addJobTasks", repeatable {
        .with(super::parent::document)
    };

    /// Declare that a job has all its tasks.
    CLOSE: Endpoint<Name, Body<CloseJob>, Job> = POST "/v1/jobs/{name}/close", "closeJob", repeatable;

    /// Run the failed and cancelled tasks of a job again.
    RETRY: Endpoint<Name, Body<RetryJob>, RetriedJob> = POST "/v1/jobs/{name}/retry", "retryJob" {
        .optional_body()
    };

    /// Cancel the tasks of a job that have not ended.
    CANCEL: Endpoint<Name, Body<CancelJob>, Job> = POST "/v1/jobs/{name}/cancel", "cancelJob", repeatable {
        .optional_body()
    };

    /// List the tasks of a job with their results, in the order of their numbers.
    TASKS: Endpoint<Name, JobTasksQuery, JobTasks> = GET "/v1/jobs/{name}/tasks", "listJobTasks";

    /// List the failed and lost tasks of a job in groups with the same error.
    FAILURES: Endpoint<Name, (), JobFailures> = GET "/v1/jobs/{name}/failures", "groupJobFailures";

    /// Read the amounts that a job asks for, and the processor time and the peak memory of its ended commands.
    USAGE: Endpoint<Name, (), JobUsage> = GET "/v1/jobs/{name}/usage", "getJobUsage";

    /// Count the outputs of a job that are stored in files, and those with one copy or none.
    OUTPUTS: Endpoint<Name, (), JobOutputs> = GET "/v1/jobs/{name}/outputs", "getJobOutputs";

    /// Declare that the outputs of tasks are saved elsewhere, so that their files may give way. Needs cluster version 9.
    DELIVER: Endpoint<Name, Body<DeliverJobTasks>, Job> = POST "/v1/jobs/{name}/deliver", "deliverJobTasks", repeatable;
}

rows!(Jobs<Job> in jobs, next |page, _| page.next.as_deref());

query! {
    /// The query of [`GET`].
    JobQuery {
        /// The request is refused if the job has another id.
        id: Option<u64>,
        /// The time to wait for the end of the job, at most a minute.
        wait: Option<Duration>,
    }
}

query! {
    /// The query of [`REMOVE`].
    JobIdQuery {
        /// The request is refused if the job has another id.
        id: Option<u64>,
    }
}

query! {
    /// The query of [`TASKS`].
    JobTasksQuery {
        /// The request is refused if the job has another id.
        id: Option<u64>,
        /// The number at which the page begins. The default is 1.
        from: Option<u64>,
        /// The maximum number of items: 100 by default, at most 1000. A page with large results has fewer.
        limit: Option<u32>,
        /// The page ends before the first task that has not ended.
        ended: bool,
        /// With `ended`: the time to wait until the page has a task, or the job has ended. At most a minute.
        wait: Option<Duration>,
        /// Only tasks that have failed or are lost. Not with `ended`.
        failed: bool,
        /// Leaves the outputs out.
        brief: bool,
        /// Adds inputs and headers, for a client that may submit such tasks. A page with large inputs has fewer items.
        inputs: bool,
    }
}
