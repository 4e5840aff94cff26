// The responses that several views share, for the type check. The node does not serve this file.

/** A task as `/v1/tasks` describes it. Its field `output` has the result, or the details of a failure. */
type Task = {
  id: string, kind: string, state: string, is_final: boolean, attempts: number, history: TaskEvent[],
  submitted_ms: number, submitted_at?: string, ended_ms?: number, ended_at?: string, not_before_at?: string,
  deadline_at?: string, progress?: {fraction: number | null, text: string}, message?: string, output?: string,
  output_encoding?: string, replay?: string, replay_of?: string, after?: string[], tenant?: string,
  once_key: string | null, options?: TaskOptions, is_held?: boolean, awaits?: string, warning?: string,
  job?: string, number?: number, line?: number, summary?: string, schedule?: string, parent?: string,
  step_count?: number, waits_for?: Step, pause?: {step: string, why: string},
  is_closing?: boolean, is_child?: boolean, first_key?: string, kept_until?: string,
  restarts?: number, queued_signals?: number, submitter?: string,
};

type TaskEvent = {
  at_ms: number, attempt: number, event: string, text: string, node?: string, label?: string, worker_name?: string,
  is_suspended?: boolean,
};

type TaskOptions = {
  delivery: string, retries: number, backoff_ms: number, timeout_ms: number, priority: number, keep_ms: number,
  needs: Record<string, string>, limits: string[], one_per: string | null, survive_outage_ms?: number,
  backoff_max_ms?: number, jitter?: string, resources?: Record<string, number>,
};

/** A step as `/v1/tasks/{id}/steps` describes it. */
type Step = {
  name: string, kind: string, number: number, state: string, is_reached: boolean, attempt: number,
  began_at?: string, ended_at?: string, until?: string, took_ms?: number, output?: string, output_encoding?: string,
  output_bytes: number, error?: string, has_undo: boolean, undone_by?: string, has_failed_undo?: boolean,
  children?: Children, of?: string[], winner?: string, taken_by?: string, tries?: number, last_error?: string,
  is_resting?: boolean,
};

type Children = {job: string, total: number, pending: number, running: number, done: number, failed: number};

/** A job or a schedule, which may have a failure hook. */
type Hooked = {on_failure?: {kind: string, command?: string} | null, last_hook?: string | null};

/** A job as `/v1/jobs` describes it. */
type Job = Hooked & {
  name: string, id: number, description: string, state: string, has_ended: boolean, is_closed: boolean,
  done: number, failed: number, lost: number, cancelled: number, running: number, waiting: number,
  message: string | null, total: number, expected_tasks: number | null, per_second: number | null,
  left_ms: number | null, created_at: string | null, ended_at: string | null, expires_at: string | null,
  max_running: number | null, max_failures: number | null, keep_ms: number, kinds: string[], owner?: string,
  is_paused?: boolean, priority?: number | null, submitter?: string, waits_for?: string[],
};
