apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: nodepools.nodes.trireme.dev
spec:
  group: nodes.trireme.dev
  scope: Cluster
  names: {kind: NodePool, plural: nodepools}
  versions:
    - name: v1alpha1
      served: true
      storage: true
      subresources:
        status: {}
        scale: {specReplicasPath: .spec.replicas, statusReplicasPath: .status.replicas}
      additionalPrinterColumns:
        - {name: Ready, type: integer, jsonPath: .status.readyReplicas}
        - {name: Nodes, type: integer, jsonPath: .status.replicas}
        - {name: Min, type: integer, jsonPath: .spec.minSize}
        - {name: Max, type: integer, jsonPath: .spec.maxSize}
        - {name: Status, type: string, jsonPath: '.status.conditions[?(@.type=="Ready")].reason'}
        - {name: Age, type: date, jsonPath: .metadata.creationTimestamp}
      schema:
        openAPIV3Schema:
          description: A group of identical nodes that grows for unschedulable Pods, shrinks when idle, and replaces unhealthy nodes.
          type: object
          required: [spec]
          properties:
            metadata:
              type: object
              properties:
                # A node's name has six more characters, and is a label value.
                name: {type: string, maxLength: 57}
            spec:
              type: object
              required: [maxSize, template]
              x-kubernetes-validations:
                - {rule: self.minSize <= self.maxSize, message: minSize must not exceed maxSize}
              properties:
                minSize: {description: The smallest number of nodes., type: integer, minimum: 0, default: 0}
                maxSize: {description: The largest number of nodes., type: integer, minimum: 0, maximum: 1000}
                replicas:
                  description: The desired number of nodes, limited to that range. The scheduler and `kubectl scale` set it.
                  type: integer
                  minimum: 0
                  maximum: 1000
                  default: 0
                zones:
                  description: The values of topology.kubernetes.io/zone over which new nodes are spread.
                  type: array
                  x-kubernetes-list-type: set
                  minItems: 1
                  maxItems: 16
                  items: {type: string, maxLength: 63, pattern: "^[A-Za-z0-9]([-A-Za-z0-9_.]*[A-Za-z0-9])?$"}
                  default: [local-a]
                idleSeconds:
                  description: How long Pods must request less than half of a node before it is removed.
                  type: integer
                  format: int32
                  minimum: 1
                  maximum: 31536000
                  default: 600
                unhealthySeconds:
                  description: How long a node must not be Ready before it is replaced.
                  type: integer
                  format: int32
                  minimum: 1
                  maximum: 31536000
                  default: 300
                template:
                  description: The nodes' properties. It cannot change.
                  type: object
                  required: [resources]
                  x-kubernetes-validations:
                    - {rule: self == oldSelf, message: "the template cannot change; create another pool, and delete this one"}
                  properties:
                    resources:
                      description: What each node offers to Pods.
                      type: object
                      required: [cpu, memory]
                      properties:
                        cpu: &quantity
                          x-kubernetes-int-or-string: true
                          maxLength: 32
                          x-kubernetes-validations:
                            - rule: "isQuantity(string(self)) && quantity(string(self)).isGreaterThan(quantity('0'))"
                              message: must be a positive quantity
                        memory: *quantity
                    labels:
                      type: object
                      maxProperties: 64
                      additionalProperties: {type: string, maxLength: 63}
                    taints:
                      type: array
                      maxItems: 64
                      items:
                        type: object
                        required: [key, effect]
                        properties:
                          key: {type: string, maxLength: 317}
                          value: {type: string, maxLength: 63}
                          effect: {type: string, enum: [NoSchedule, PreferNoSchedule, NoExecute]}
            status:
              type: object
              properties:
                observedGeneration: {type: integer, format: int64}
                replicas: {type: integer}
                readyReplicas: {type: integer}
                conditions:
                  type: array
                  x-kubernetes-list-type: map
                  x-kubernetes-list-map-keys: [type]
                  items:
                    type: object
                    required: [type, status, reason, message, lastTransitionTime]
                    properties:
                      type: {type: string}
                      status: {type: string}
                      reason: {type: string}
                      message: {type: string}
                      lastTransitionTime: {type: string, format: date-time}
