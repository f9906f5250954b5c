# promtool test rules kubernetes_test.yaml
#
# Each test checks the complete set of firing alerts, and includes healthy series that must not fire.
rule_files: [kubernetes.yaml]
evaluation_interval: 1m

tests:
  - name: KubernetesNodeNotReady
    interval: 1m
    input_series:
      - {series: 'kube_node_status_condition{condition="Ready", status="true", node="a"}', values: '0x70'}
      - {series: 'kube_node_status_condition{condition="Ready", status="true", node="b"}', values: '0x70'}
      - {series: 'kube_node_spec_unschedulable{node="b"}', values: '1x70'}
      - {series: 'kube_node_status_condition{condition="Ready", status="true", node="c"}', values: '0x3 stale'}
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 1h
        exp_samples:
          - {labels: 'ALERTS{alertname="KubernetesNodeNotReady", alertstate="firing", severity="page", node="a"}', value: 1}

  - name: KubernetesNodePressure
    interval: 1m
    input_series:
      - {series: 'kube_node_status_condition{condition="DiskPressure", status="true", node="a"}', values: '1x70'}
      - {series: 'kube_node_status_condition{condition="MemoryPressure", status="true", node="a"}', values: '0x70'}
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 1h
        exp_samples:
          - {labels: 'ALERTS{alertname="KubernetesNodePressure", alertstate="firing", severity="ticket", node="a", condition="DiskPressure"}', value: 1}

  - name: KubernetesApiErrors
    interval: 1m
    input_series:
      - {series: 'apiserver_request_total{cluster="a", code="500"}', values: '0+10x70'}
      - {series: 'apiserver_request_total{cluster="a", code="200"}', values: '0+90x70'}
      - {series: 'apiserver_request_total{cluster="b", code="500"}', values: '0+1x70'}
      - {series: 'apiserver_request_total{cluster="b", code="200"}', values: '0+99x70'}
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 1h
        exp_samples:
          - {labels: 'ALERTS{alertname="KubernetesApiErrors", alertstate="firing", severity="page", cluster="a"}', value: 1}

  - name: KubernetesTargetsDown
    interval: 1m
    input_series:
      - {series: 'up{job="kubelet", instance="a"}', values: '0x70'}
      - {series: 'up{job="apiserver", instance="a"}', values: '1x70'}
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 1h
        exp_samples:
          - {labels: 'ALERTS{alertname="KubernetesTargetsDown", alertstate="firing", severity="ticket", job="kubelet"}', value: 1}

  - name: KubernetesPodRestarting
    interval: 1m
    input_series:
      - {series: 'kube_pod_container_status_restarts_total{namespace="n", pod="a", container="c"}', values: '0+0.2x70'}
      - {series: 'kube_pod_container_status_restarts_total{namespace="n", pod="b", container="c"}', values: '0x40 1x30'}
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 1h
        exp_samples:
          - {labels: 'ALERTS{alertname="KubernetesPodRestarting", alertstate="firing", severity="ticket", namespace="n", pod="a", container="c"}', value: 1}

  - name: KubernetesPodPending
    interval: 1m
    input_series:
      - {series: 'kube_pod_status_phase{phase="Pending", namespace="n", pod="a"}', values: '1x70'}
      - {series: 'kube_pod_status_phase{phase="Pending", namespace="n", pod="b"}', values: '0x55 1x15'}
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 1h
        exp_samples:
          - {labels: 'ALERTS{alertname="KubernetesPodPending", alertstate="firing", severity="ticket", namespace="n", pod="a"}', value: 1}

  - name: KubernetesWorkloadDegraded
    interval: 1m
    input_series:
      - {series: 'kube_statefulset_replicas{namespace="n", statefulset="a"}', values: '3x70'}
      - {series: 'kube_statefulset_status_replicas_ready{namespace="n", statefulset="a"}', values: '2x70'}
      - {series: 'kube_deployment_spec_replicas{namespace="n", deployment="b"}', values: '3x70'}
      - {series: 'kube_deployment_status_replicas_available{namespace="n", deployment="b"}', values: '3x70'}
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 1h
        exp_samples:
          - {labels: 'ALERTS{alertname="KubernetesWorkloadDegraded", alertstate="firing", severity="ticket", namespace="n", statefulset="a"}', value: 1}

  - name: KubernetesJobFailed
    interval: 1m
    input_series:
      - {series: 'kube_job_failed{condition="true", namespace="n", job_name="a"}', values: '1x70'}
      - {series: 'kube_job_failed{condition="false", namespace="n", job_name="b"}', values: '1x70'}
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 1h
        exp_samples:
          - {labels: 'ALERTS{alertname="KubernetesJobFailed", alertstate="firing", severity="ticket", namespace="n", job_name="a"}', value: 1}

  - name: KubernetesVolumeFull
    interval: 1m
    input_series:
      - {series: 'kubelet_volume_stats_available_bytes{namespace="n", persistentvolumeclaim="a"}', values: '2x70'}
      - {series: 'kubelet_volume_stats_capacity_bytes{namespace="n", persistentvolumeclaim="a"}', values: '100x70'}
      - {series: 'kubelet_volume_stats_available_bytes{namespace="n", persistentvolumeclaim="b"}', values: '10x70'}
      - {series: 'kubelet_volume_stats_capacity_bytes{namespace="n", persistentvolumeclaim="b"}', values: '100x70'}
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 1h
        exp_samples:
          - {labels: 'ALERTS{alertname="KubernetesVolumeFull", alertstate="firing", severity="page", namespace="n", persistentvolumeclaim="a"}', value: 1}

  - name: KubernetesVolumeFillsUp
    interval: 1m
    input_series:
      - {series: 'kubelet_volume_stats_available_bytes{namespace="n", persistentvolumeclaim="a"}', values: '190-1x70'}
      - {series: 'kubelet_volume_stats_capacity_bytes{namespace="n", persistentvolumeclaim="a"}', values: '1000x70'}
      - {series: 'kubelet_volume_stats_available_bytes{namespace="n", persistentvolumeclaim="b"}', values: '100x70'}
      - {series: 'kubelet_volume_stats_capacity_bytes{namespace="n", persistentvolumeclaim="b"}', values: '1000x70'}
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 1h
        exp_samples:
          - {labels: 'ALERTS{alertname="KubernetesVolumeFillsUp", alertstate="firing", severity="ticket", namespace="n", persistentvolumeclaim="a"}', value: 1}

  - name: SaturnControllerFailing
    interval: 1m
    input_series:
      - {series: 'saturn_controller_task_failing{namespace="n", task="rules"}', values: '1x70'}
      - {series: 'saturn_controller_task_failing{namespace="n", task="apply"}', values: '0x70'}
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 1h
        exp_samples:
          - {labels: 'ALERTS{alertname="SaturnControllerFailing", alertstate="firing", severity="ticket", namespace="n", task="rules"}', value: 1}

  - name: SaturnRolloutStuck
    interval: 1m
    input_series:
      - {series: 'saturn_controller_outdated_pods{namespace="stuck"}', values: '4x70'}
      - {series: 'saturn_controller_outdated_pods{namespace="slow"}', values: '90-1x70'}
      - {series: 'saturn_controller_outdated_pods{namespace="done"}', values: '0x70'}
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 1h
        exp_samples:
          - {labels: 'ALERTS{alertname="SaturnRolloutStuck", alertstate="firing", severity="ticket", namespace="stuck"}', value: 1}

  - name: KubernetesMonitorInvalid
    interval: 1m
    input_series:
      - {series: 'saturn_agent_monitors_invalid{cluster="a"}', values: '1x70'}
      - {series: 'saturn_agent_monitors_invalid{cluster="b"}', values: '0x70'}
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 1h
        exp_samples:
          - {labels: 'ALERTS{alertname="KubernetesMonitorInvalid", alertstate="firing", severity="ticket", cluster="a"}', value: 1}
