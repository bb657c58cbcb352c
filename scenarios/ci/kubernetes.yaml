# Runs a gate as an Indexed Job, with one shard per pod. Afterwards, merge and check the results on a machine that
# mounts the volume:
#
#   ferret merge /parts/1 /parts/2 /parts/3 /parts/4 --out whole; ferret gate --from whole
#
# Runs are deterministic, so a retry would give the same verdict. `podFailurePolicy` therefore retries only a pod that
# ended without a verdict.
apiVersion: batch/v1
kind: Job
metadata:
  name: ferret-gate
spec:
  completions: 4
  parallelism: 4
  completionMode: Indexed
  backoffLimit: 8
  podFailurePolicy:
    rules:
      # The node was drained or lost. Retry the shard on another node, without counting against backoffLimit.
      - action: Ignore
        onPodConditions:
          - type: DisruptionTarget
            status: "True"
      # The command line, the policy or a scenario is invalid. Every shard would fail, so fail the job.
      - action: FailJob
        onExitCodes:
          containerName: ferret
          operator: In
          values: [2, 3, 4]
      # After an internal error of Ferret (1) or an exhausted time budget (5), retry up to backoffLimit.
      - action: Count
        onExitCodes:
          containerName: ferret
          operator: In
          values: [1, 5]
  template:
    spec:
      restartPolicy: Never
      # Applications and RabbitMQ need more than the default permissions: see docs/guides/install.md.
      containers:
        - name: ferret
          image: registry.example/ferret:COMMIT # use one image for all shards: merge refuses different builds
          workingDir: /work # must contain scenarios/
          command: [sh, -c]
          # Job indices start at 0, and shards at 1. An exit code that is a verdict (10, 99, 100, 102, 103, 104) does
          # not fail the pod. The verdict is stored in the shard's sweep.json, and `ferret gate --from` reports it.
          args:
            - |
              part=$((JOB_COMPLETION_INDEX + 1))
              ferret gate --partition "slice:$part/4" --out "/parts/$part"
              code=$?
              case $code in 10|99|100|102|103|104) exit 0 ;; *) exit $code ;; esac
          resources:
            requests: { cpu: "2", memory: 2Gi }
          volumeMounts:
            - { name: parts, mountPath: /parts }
      volumes:
        - name: parts
          persistentVolumeClaim:
            claimName: ferret-parts # ReadWriteMany
