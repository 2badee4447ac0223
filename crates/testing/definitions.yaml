# The kinds of testing.trireme.dev/v1. The API server expands each entry to a CustomResourceDefinition, and builds it in.
checkpoints:
  kind: Checkpoint
  additionalPrinterColumns:
    - { name: Objects, type: integer, jsonPath: .status.objects }
    - { name: Bytes, type: integer, jsonPath: .status.bytes }
    - { name: Age, type: date, jsonPath: .metadata.creationTimestamp }
  schema:
    type: object
    description: A copy of the cluster's objects, which is taken when the Checkpoint is created.
    properties:
      status:
        type: object
        description: Present once the copy is complete.
        properties:
          revision: { type: integer, description: The resource version at which the copy was taken. }
          objects: { type: integer, description: The number of objects. }
          bytes: { type: integer, description: The size that counts against the limit. }

resets:
  kind: Reset
  additionalPrinterColumns:
    - { name: Checkpoint, type: string, jsonPath: .spec.checkpoint }
    - { name: Phase, type: string, jsonPath: .status.phase }
    - { name: User, type: string, jsonPath: .status.user }
    - { name: Age, type: date, jsonPath: .metadata.creationTimestamp }
  schema:
    type: object
    description: >-
      Creating a Reset returns the cluster's objects to a Checkpoint, and a dry run lists the differences.
      Only the latest Reset is stored, under the name "last".
    required: [spec]
    properties:
      spec:
        type: object
        required: [checkpoint]
        properties:
          checkpoint: { type: string, pattern: "^[a-z0-9][-a-z0-9.]*$", description: The name of the Checkpoint. }
          discard:
            type: boolean
            description: Save no Checkpoint that would undo the reset, and let the newer volumes be deleted with their files.
      status:
        type: object
        properties:
          phase: { type: string, description: "Running, Complete, Failed or DryRun." }
          message: { type: string, description: Why the reset failed. }
          user: { type: string, description: The user who requested it. }
          checkpointUID: { type: string, description: The UID of the Checkpoint. }
          undoCheckpoint: { type: string, description: The Checkpoint that has the state from before the reset. }
          volumes:
            type: array
            description: The PersistentVolumes whose files are affected, up to the limit of the changes.
            items:
              type: object
              properties:
                name: { type: string }
                claim: { type: string, description: The namespace and the name of its claim. }
                files:
                  type: string
                  description: >-
                    Retained for as long as the reset can be undone, Deleted because of the reset, or Lost because the
                    volume was deleted after the checkpoint.
          created: { type: integer, description: The number of objects that were created. }
          updated: { type: integer, description: The number of objects that were updated. }
          deleted: { type: integer, description: The number of objects that were deleted. }
          changes:
            type: array
            description: The first 2,000 changes of a dry run, or the first 100 of a reset.
            items:
              type: object
              properties:
                action: { type: string, description: "Create, Update, Replace or Delete." }
                resource: { type: string }
                namespace: { type: string }
                name: { type: string }
                fields: { type: array, items: { type: string }, description: The first fields that differ. }

faults:
  kind: Fault
  additionalPrinterColumns:
    - { name: Action, type: string, jsonPath: .spec.action }
    - { name: User, type: string, jsonPath: .spec.user }
    - { name: Injected, type: integer, jsonPath: .status.injected }
    - { name: Age, type: date, jsonPath: .metadata.creationTimestamp }
  schema:
    type: object
    description: A fault that the API server injects into one user's requests, for as long as the Fault exists.
    required: [spec]
    properties:
      spec:
        type: object
        required: [action, user]
        x-kubernetes-validations:
          - rule: self == oldSelf
            message: is immutable; create another Fault
          - rule: "self.action != 'Delay' || has(self.delay)"
            message: the action Delay needs a delay
          - rule: "!has(self.delay) || self.action in ['Delay', 'HoldEvents']"
            message: delay applies only to Delay and HoldEvents
          - rule: "!has(self.code) || self.action in ['Fail', 'CommitThenFail']"
            message: code applies only to Fail and CommitThenFail
          - rule: "!(has(self.skip) || has(self.times)) || !(self.action in ['HoldEvents', 'ExpireWatch', 'TakeLease', 'Record'])"
            message: skip and times do not apply to HoldEvents, ExpireWatch, TakeLease and Record
          - rule: "!has(self.verbs) || !(self.action in ['HoldEvents', 'ExpireWatch', 'TakeLease', 'StaleList'])"
            message: verbs do not apply to HoldEvents, ExpireWatch, TakeLease and StaleList
          - rule: "has(self.revision) == (self.action == 'StaleList')"
            message: StaleList needs a revision, which applies to no other action
          - rule: "!has(self.skipLeaderElection) || self.action != 'TakeLease'"
            message: skipLeaderElection does not apply to TakeLease
          - rule: "self.action != 'TakeLease' || (has(self.__namespace__) && has(self.name) && !has(self.resources))"
            message: TakeLease needs the namespace and the name of a Lease, and no resources
          - rule: "!has(self.name) || !(self.action in ['HoldEvents', 'ExpireWatch'])"
            message: name does not apply to HoldEvents and ExpireWatch
        properties:
          action:
            type: string
            enum: [Fail, Delay, CommitThenFail, HoldEvents, ExpireWatch, TakeLease, Record, Hold, CommitThenHold, Conflict, StaleList]
            description: >-
              Fail rejects a request, Delay postpones it, and CommitThenFail reports an error after a write has succeeded.
              Hold postpones a request until the Fault is deleted. CommitThenHold lets a write succeed, and then leaves it and
              all later requests of the user without a response, until they fail when the Fault is deleted.
              Conflict modifies the object just before an update, or a patch with a resource version, which fails with 409.
              StaleList serves the lists with resourceVersion=0 from an older revision.
              HoldEvents holds back the events of watches, and ExpireWatch ends the open watches with 410.
              TakeLease gives a Lease to another holder. Record only lists the requests in the status.
          user: { type: string, minLength: 1, description: The name of the user whose requests match. }
          userAgent: { type: string, description: "If set, only requests whose User-Agent starts with it match." }
          verbs:
            type: array
            description: The verbs that match. By default all do.
            items: { type: string, enum: [get, list, watch, create, update, patch, delete, deletecollection] }
          resources:
            type: array
            description: >-
              The resources that match, such as configmaps, deployments.apps, pods/status or pods/*. By default all do.
            items: { type: string, pattern: "^[-a-z0-9.*/]+$" }
          namespace: { type: string, description: "If set, only requests for this namespace, and watches of all namespaces, match." }
          name: { type: string, description: "If set, only requests for the object with this name match." }
          code:
            type: integer
            minimum: 400
            maximum: 599
            description: The HTTP status code of the error. The default is 500 for Fail and 504 for CommitThenFail.
          delay:
            type: string
            description: A duration of up to 10m. Without it, HoldEvents holds the events until the Fault is deleted.
            x-kubernetes-validations:
              - rule: duration(self) > duration('0s') && duration(self) <= duration('10m')
                message: must be a duration above 0 and of at most 10m, such as 500ms
          skip: { type: integer, minimum: 0, description: The number of matching requests to let through first. }
          times: { type: integer, minimum: 1, description: The number of requests to affect. By default there is no limit. }
          revision: { type: integer, minimum: 1, description: The revision that StaleList serves. It must not have been compacted. }
          skipLeaderElection: { type: boolean, description: "If set, requests for Leases and writes of other leader locks do not match." }
      status:
        type: object
        properties:
          matched: { type: integer, description: "The number of matching requests, until the fault is used up." }
          injected: { type: integer, description: The number of requests or watches that were affected. }
          requests:
            type: array
            description: The first 500 requests that the action Record has seen. Repeated renewals of a Lease are left out.
            items:
              type: object
              properties:
                verb: { type: string }
                resource: { type: string }
                namespace: { type: string }
                name: { type: string }
                code: { type: integer, description: The HTTP status code of the response. }
                fault: { type: string, description: The Fault that affected the request. }
                trace: { type: string, description: "The ID of its trace, which is that of its cause." }
                revision: { type: integer, description: "The revision that it wrote, if it changed anything." }
                canConflict: { type: boolean, description: "Whether it is an update, or a patch with a resource version." }
                leaderElection: { type: boolean, description: "Whether it is for a Lease, or writes another leader lock." }

clockadvances:
  kind: ClockAdvance
  additionalPrinterColumns:
    - { name: Duration, type: string, jsonPath: .spec.duration }
    - { name: Offset-ms, type: integer, jsonPath: .status.offsetMillis }
    - { name: Age, type: date, jsonPath: .metadata.creationTimestamp }
  schema:
    type: object
    description: >-
      Creating a ClockAdvance moves the cluster's clock forward, and returns once the controllers have caught up.
      Only the latest one is stored, under the name "last".
    required: [spec]
    properties:
      spec:
        type: object
        required: [duration]
        properties:
          duration:
            type: string
            description: How far to advance, such as 90m or 24h.
            x-kubernetes-validations:
              - rule: duration(self) >= duration('1ms') && duration(self) <= duration('87600h')
                message: must be a duration between 1ms and 87600h, such as 24h
      status:
        type: object
        properties:
          offsetMillis: { type: integer, description: How far the clock is ahead of the real time. }
          targetMillis: { type: integer, description: The offset that the advance leads to. }
          settledMillis: { type: integer, description: The last target at which the controllers had no work left. }
          busy: { type: boolean, description: Whether the controllers were still working 10 s after the last advance. }
          timers:
            type: array
            description: The earliest timers that were pending after the last advance, with at most 50 for each controller.
            items:
              type: object
              properties:
                controller: { type: string }
                object: { type: string, description: Its namespace and name. }
                due: { type: string, description: "When the controller will act, in the cluster's time." }
