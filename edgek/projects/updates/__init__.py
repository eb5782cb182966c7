"""Decides how workloads are updated and rolled back. The package is pure.

An update's state is a record in the workload's annotations (`api/stored/update_record.py:Update`),
so it outlasts a crash. This is one failed update of a Compose project, whose workloads are a group.
Paths with a folder are under `edgek/`.

1. A tag moves in its registry. `rounds.py:Rounds.due` says when to look, and
   `images/tags/checks.py:Checker` records the new digest as an offer.
2. `start_update.py:take` writes that digest on the workload, for `edgek update` or for
   `rounds.py:Rounds.act`. Now `api/stored/update_record.py:wanted` returns a new template. A tag
   that a person edits joins here, if `controllers/policies.py:rollback_of` finds a rollback rule.
3. Waiting: `controller.py:with_updates` calls `group_leader.py:member_step`, which records that
   the member wants another template. Its pods run on.
4. Fetching: on the group's leader, `group_leader.py:Leader.prepare` records the attempt from
   `groups.py:planned`, and has the images fetched. `group_waits.py:waits` says what holds it up.
5. Stopping: on each node with data, `storage/attempts/group_work.py:Groups._do` stops the pods and
   takes a snapshot of their claims. `group_pods.py:why_held` keeps the pods stopped.
6. Switching: `group_leader.py:Leader._switch` replaces the pods, and the Jobs from
   `migrations.py:outdated`.
7. Probation: the new pods run. `group_leader.py:Leader.judge` would end the attempt as Passed when
   `probation.py:passes_in_s` is zero for every judged member. But a pod keeps crashing, and its
   node says so in `behaviours/faults.py:report`.
8. Reverting: `group_leader.py:Leader._revert` deletes the new pods, and
   `storage/attempts/group_work.py:Groups._do` restores the snapshots.
9. RolledBack: `group_leader.py:Leader._end` lets the pods start. The spec stays as it is, but
   `api/stored/update_record.py:as_run` gives the controller the good template, and
   `saved_config.py:for_pod` gives the pods any configuration that was saved with it.

A group without claims skips Stopping and Switching. For a workload outside a group,
`probation.py:step` decides in place of the leader, `steps.py:next_step` plans the snapshots and
restores, and `storage/attempts/task.py:Updates` carries them out.

In a project with a history, Stopping ends with a restore point (`new_points.py:write`), and on one
host the unchanged members keep their pods. Step 8 is then a restore of that point, the same as a
person's: `project_leader.py:ProjectLeader` has the present saved as another point,
`rewind.py:begin` puts the versions back, and `storage/attempts/point_work.py:PointWork` the data.

followed_tags.py  which workloads follow their tags, and the record of their offers
rounds.py         when tags are checked, and which unattended update is next
start_update.py   takes the offered digests, or says why not
pins.py           records the digests that pods have run
imports.py        takes a new import under a recorded image's name
pulled.py         remembers what `edgek compose pull` has fetched
on_up.py          takes what was pulled or built, for `edgek compose up`
image_gate.py     whether an image may start on a project's data, or needs a restore point
controller.py     puts this package in front of a workload's controller
restarts.py       makes a new template when a ConfigMap or Secret changes
saved_config.py   copies of a template's ConfigMaps and Secrets, for a rollback
probation.py      when a template passes; the states of a workload outside a group
port_check.py     judges a service without a health check by its ports
blame.py          since when a member's failures are its own
rewind_limits.py  which failures may rewind a project by themselves
empty_points.py   the warning that a restore would empty a claim
tried_versions.py whether a new version has run, and whether withdrawing it rewinds
steps.py          the snapshots and restores of a workload outside a group
groups.py         a group's members, claims and attempt
group_waits.py    what an attempt waits for
group_state.py    the summary of an attempt that users see
coverage.py       what a project's next restore point covers and lacks
partial_points.py what becomes of an update whose point would not be whole
contents.py       whether a place seems to hold a media library or a database
group_leader.py   takes a group from phase to phase
leader_choice.py  which node does that
group_pods.py     whether a member's pod may run
group_undo.py     reopens a passed update for `edgek rollout undo --with-data`
retention.py      which restore points and snapshots may be removed
migrations.py     the Jobs that run again with a member's new image

point_requests.py    asks for a project's snapshot or restore, and says how far it is
restore_plan.py      what a restore would rewind, or why it is refused
last_update.py       the point before the last change of version
project_attempts.py  the record of a snapshot or a restore, and what it waits for
project_leader.py    takes a snapshot or a restore from phase to phase
point_steps.py       a node's part in an attempt with a point
new_points.py        makes an attempt's point, or finds one that an update can use
rewind.py            the commit that puts the versions back and reports the loss
replica_holds.py     when a project's replicas must stay as they are
fetched_points.py    makes a local point of one in a replica or a backup
takeover.py          the commit in which a project goes on from copies
move_plan.py         plans the move of a whole project
moved_workloads.py   ties workloads and their records to a new home
history.py           which images have run on the data, and which were undone
on_apply.py          what an apply adds to the history
history_keeper.py    copies the services' records into the history
portable_history.py  the part of a history that goes to another cluster
services.py          a Compose service's good template, also after it is created again
versions.py          captures a point's versions and puts them back
saved_files.py       a point's copy of the project's own files
undone.py            keeps undone images off the data
overtaken.py         keeps an old image off data on which its successor has run
waiting_edits.py     lets other edits pass an update that waits
restored_by_hand.py  follows a person who restores single claims
"""
