#!/bin/sh
# Usage: check.sh sent|done COUNT
# The producer creates job-N.sent when the library has reported success, and the worker creates job-N.done.
#   sent: the producer has sent all COUNT jobs.
#   done: each job that was sent is done.
cd "$FERRET_DATA" || exit 2
status=0
for number in $(seq "$2"); do
  job=job-$number
  if [ "$1" = sent ] && [ ! -e "$job.sent" ]; then
    echo "$job was never sent"
    status=1
  elif [ "$1" = "done" ] && [ -e "$job.sent" ] && [ ! -e "$job.done" ]; then
    echo "$job was sent, but never done"
    status=1
  fi
done
exit $status
