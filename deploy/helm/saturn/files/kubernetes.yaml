# Alert rules for Kubernetes, based on the metrics of the kubelet, the API server and kube-state-metrics. Runbooks: docs/alerts.md.
# The severities are those of hosts.yaml.
groups:
  - name: kubernetes
    rules:
      - alert: KubernetesNodeNotReady
        expr: |
          max by (cluster, node) (kube_node_status_condition{condition="Ready", status="true"}) == 0
            unless on (cluster, node) kube_node_spec_unschedulable == 1
        for: 5m
        labels: {severity: page}
        annotations:
          summary: Node {{ $labels.node }} is not ready
          description: Node {{ $labels.node }} has not been ready for 5 minutes, and is not cordoned. Its pods are not running or cannot be reached.
          runbook_url: docs/alerts.md#kubernetesnodenotready

      - alert: KubernetesNodePressure
        expr: max by (cluster, node, condition) (kube_node_status_condition{condition=~".+Pressure", status="true"}) == 1
        for: 10m
        labels: {severity: ticket}
        annotations:
          summary: Node {{ $labels.node }} has {{ $labels.condition }}
          description: Node {{ $labels.node }} has had {{ $labels.condition }} for 10 minutes, so the kubelet evicts pods.
          runbook_url: docs/alerts.md#kubernetesnodepressure

      - alert: KubernetesApiErrors
        expr: sum by (cluster) (rate(apiserver_request_total{code=~"5.."}[5m])) / sum by (cluster) (rate(apiserver_request_total[5m])) > 0.05
        for: 10m
        labels: {severity: page}
        annotations:
          summary: The Kubernetes API is failing
          description: "{{ $value | humanizePercentage }} of the requests to the API server fail."
          runbook_url: docs/alerts.md#kubernetesapierrors

      - alert: KubernetesTargetsDown
        expr: avg by (cluster, job) (up{job=~"kubelet|apiserver|kube-state-metrics"}) < 0.9
        for: 15m
        labels: {severity: ticket}
        annotations:
          summary: Scrapes of {{ $labels.job }} are failing
          description: Only {{ $value | humanizePercentage }} of the targets of {{ $labels.job }} respond, so alerts that use them may not fire.
          runbook_url: docs/alerts.md#kubernetestargetsdown

      - alert: KubernetesPodRestarting
        expr: max by (cluster, namespace, pod, container) (increase(kube_pod_container_status_restarts_total[15m])) > 1.5
        for: 15m
        labels: {severity: ticket}
        annotations:
          summary: Pod {{ $labels.namespace }}/{{ $labels.pod }} keeps restarting
          description: Container {{ $labels.container }} of pod {{ $labels.namespace }}/{{ $labels.pod }} has been restarting for 15 minutes.
          runbook_url: docs/alerts.md#kubernetespodrestarting

      - alert: KubernetesPodPending
        expr: max by (cluster, namespace, pod) (kube_pod_status_phase{phase="Pending"}) == 1
        for: 15m
        labels: {severity: ticket}
        annotations:
          summary: Pod {{ $labels.namespace }}/{{ $labels.pod }} does not start
          description: Pod {{ $labels.namespace }}/{{ $labels.pod }} has been pending for 15 minutes.
          runbook_url: docs/alerts.md#kubernetespodpending

      - alert: KubernetesWorkloadDegraded
        expr: |
          max by (cluster, namespace, deployment, statefulset, daemonset) (
            kube_deployment_spec_replicas - kube_deployment_status_replicas_available
            or kube_statefulset_replicas - kube_statefulset_status_replicas_ready
            or kube_daemonset_status_number_unavailable
          ) > 0
        for: 15m
        labels: {severity: ticket}
        annotations:
          summary: Workload {{ $labels.namespace }}/{{ $labels.deployment }}{{ $labels.statefulset }}{{ $labels.daemonset }} lacks pods
          description: "{{ $value }} pods of this workload have been unavailable for 15 minutes."
          runbook_url: docs/alerts.md#kubernetesworkloaddegraded

      - alert: KubernetesJobFailed
        expr: max by (cluster, namespace, job_name) (kube_job_failed{condition="true"}) == 1
        for: 5m
        labels: {severity: ticket}
        annotations:
          summary: Job {{ $labels.namespace }}/{{ $labels.job_name }} has failed
          description: Job {{ $labels.namespace }}/{{ $labels.job_name }} has used up its retries or its deadline.
          runbook_url: docs/alerts.md#kubernetesjobfailed

      - alert: KubernetesVolumeFull
        expr: min by (cluster, namespace, persistentvolumeclaim) (kubelet_volume_stats_available_bytes / kubelet_volume_stats_capacity_bytes) < 0.03
        for: 5m
        labels: {severity: page}
        annotations:
          summary: Volume {{ $labels.namespace }}/{{ $labels.persistentvolumeclaim }} is full
          description: Only {{ $value | humanizePercentage }} of this volume is free.
          runbook_url: docs/alerts.md#kubernetesvolumefull

      - alert: KubernetesVolumeFillsUp
        expr: |
          min by (cluster, namespace, persistentvolumeclaim) (
            kubelet_volume_stats_available_bytes / kubelet_volume_stats_capacity_bytes >= 0.03 < 0.2
              and predict_linear(kubelet_volume_stats_available_bytes[1d], 2 * 86400) < 0
          )
        for: 30m
        labels: {severity: ticket}
        annotations:
          summary: Volume {{ $labels.namespace }}/{{ $labels.persistentvolumeclaim }} will be full within two days
          description: "{{ $value | humanizePercentage }} of this volume is free, and its usage is growing."
          runbook_url: docs/alerts.md#kubernetesvolumefillsup

      - alert: SaturnControllerFailing
        expr: max by (cluster, namespace, task) (saturn_controller_task_failing) == 1
        for: 15m
        labels: {severity: ticket}
        annotations:
          summary: The task {{ $labels.task }} of Saturn's controller is failing
          description: The controller in namespace {{ $labels.namespace }} has been failing at the task {{ $labels.task }} for 15 minutes.
          runbook_url: docs/alerts.md#saturncontrollerfailing

      - alert: SaturnRolloutStuck
        expr: |
          max by (cluster, namespace) (saturn_controller_outdated_pods) > 0
          and max by (cluster, namespace) (saturn_controller_outdated_pods) == max by (cluster, namespace) (saturn_controller_outdated_pods offset 15m)
        for: 15m
        labels: {severity: ticket}
        annotations:
          summary: The restart of Saturn's pods does not progress
          description: "{{ $value }} pods in namespace {{ $labels.namespace }} have been waiting for their restart for 30 minutes."
          runbook_url: docs/alerts.md#saturnrolloutstuck

      - alert: SaturnRolloutStuck
        expr: |
          max by (cluster, namespace) (saturn_controller_outdated_pods) > 0
          and max by (cluster, namespace) (saturn_controller_outdated_pods) == max by (cluster, namespace) (saturn_controller_outdated_pods offset 15m)
        for: 15m
        labels: {severity: ticket}
        annotations:
          summary: The restart of Saturn's pods does not progress
          description: "{{ $value }} pods in namespace {{ $labels.namespace }} have been waiting for their restart for 30 minutes."
          runbook_url: docs/alerts.md#saturnrolloutstuck

      - alert: KubernetesMonitorInvalid
        expr: max by (cluster) (saturn_agent_monitors_invalid) > 0
        for: 15m
        labels: {severity: ticket}
        annotations:
          summary: A ServiceMonitor or PodMonitor is not scraped as written
          description: "{{ $value }} endpoints of ServiceMonitor or PodMonitor objects are invalid or need a permission."
          runbook_url: docs/alerts.md#kubernetesmonitorinvalid
