executor: cluster-sync
cluster-sync-submit-cmd: "trap : INT; tenure run -n --export-all --cpus {threads} --"
seconds-between-status-checks: 1
