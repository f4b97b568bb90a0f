# One small cluster for the tests of all roles.
apiVersion: v1
kind: Namespace
metadata: { name: shop, labels: { team: blue } }
---
apiVersion: v1
kind: Node
metadata: { name: n1, labels: { kubernetes.io/os: linux } }
spec: { providerID: "azure:///vm/1" }
status:
  conditions: [ { type: Ready, status: "True" }, { type: MemoryPressure, status: "False" } ]
  addresses:
    - { type: Hostname, address: n1 }
    - { type: InternalIP, address: "fd00::9" }
    - { type: InternalIP, address: 10.1.0.1 }
  daemonEndpoints: { kubeletEndpoint: { Port: 10250 } }
---
apiVersion: v1
kind: Node
metadata: { name: without-address }
---
apiVersion: apps/v1
kind: ReplicaSet
metadata:
  namespace: shop
  name: web-5d
  ownerReferences: [ { kind: Deployment, name: web, controller: true } ]
---
apiVersion: batch/v1
kind: Job
metadata:
  namespace: infra
  name: backup-1
  ownerReferences: [ { kind: CronJob, name: backup, controller: true } ]
---
apiVersion: v1
kind: Pod
metadata:
  namespace: shop
  name: web-1
  uid: u1
  labels: { app: web }
  ownerReferences: [ { kind: ReplicaSet, name: web-5d, controller: true } ]
spec:
  nodeName: n1
  initContainers: [ { name: mesh, image: m, ports: [ { name: stats, containerPort: 15090, protocol: TCP } ] } ]
  containers: [ { name: app, image: a, ports: [ { name: web, containerPort: 8080, protocol: TCP } ] } ]
status:
  phase: Running
  podIP: 10.0.0.1
  hostIP: 10.1.0.1
  conditions: [ { type: Ready, status: "True" } ]
  containerStatuses: [ { name: app, containerID: "containerd://1" } ]
---
apiVersion: v1
kind: Pod
metadata:
  namespace: infra
  name: backup-1-x
  uid: u2
  ownerReferences: [ { kind: Job, name: backup-1, controller: true } ]
spec: { nodeName: gone, containers: [ { name: run, image: r } ] }
status: { phase: Succeeded, podIP: "fd00::2" }
---
apiVersion: v1
kind: Pod
metadata: { namespace: shop, name: pending, uid: u3 }
spec: { containers: [ { name: app, image: a } ] }
status: { phase: Pending }
---
apiVersion: v1
kind: Service
metadata: { namespace: shop, name: web, annotations: { example.org/probe: "yes" } }
spec:
  type: LoadBalancer
  clusterIP: 10.96.0.1
  ipFamilyPolicy: PreferDualStack
  ipFamilies: [ IPv4, IPv6 ]
  ports: [ { name: http, port: 80, protocol: TCP } ]
status: { loadBalancer: { ingress: [ { ip: 192.0.2.1 }, { hostname: lb }, { ip: 192.0.2.2 } ] } }
---
apiVersion: v1
kind: Service
metadata: { namespace: infra, name: db }
spec: { type: ExternalName, externalName: db.example.org, ports: [ { port: 5432, protocol: TCP } ] }
---
apiVersion: v1
kind: Endpoints
metadata: { namespace: shop, name: web }
subsets:
  - ports: [ { name: http, port: 8080, protocol: TCP } ]
    addresses: [ { ip: 10.0.0.1, nodeName: n1, targetRef: { kind: Pod, namespace: shop, name: web-1 } } ]
  - ports: [ { name: kubelet, port: 10250, protocol: TCP } ]
    notReadyAddresses: [ { ip: 10.1.0.1, hostname: h, targetRef: { kind: Node, name: n1 } } ]
---
apiVersion: discovery.k8s.io/v1
kind: EndpointSlice
metadata: { namespace: shop, name: web-4, labels: { kubernetes.io/service-name: web } }
addressType: IPv4
ports: [ { name: http, port: 8080, protocol: TCP, appProtocol: h2c } ]
endpoints:
  - addresses: [ 10.0.0.1 ]
    conditions: { ready: false, serving: true, terminating: true }
    nodeName: n1
    zone: z1
    deprecatedTopology: { example.org/rack: r1 }
    targetRef: { kind: Pod, namespace: shop, name: web-1 }
---
apiVersion: discovery.k8s.io/v1
kind: EndpointSlice
metadata: { namespace: shop, name: web-6, labels: { kubernetes.io/service-name: web } }
addressType: IPv6
ports: [ { name: http, port: 8080, protocol: TCP } ]
endpoints: [ { addresses: [ "fd00::1" ], targetRef: { kind: Pod, namespace: shop, name: web-1 } } ]
---
apiVersion: discovery.k8s.io/v1
kind: EndpointSlice
metadata: { namespace: infra, name: named }
addressType: FQDN
ports: [ { protocol: TCP } ]
endpoints: [ { addresses: [ db.example.org ] } ]
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: { namespace: shop, name: front, labels: { probe: "yes" } }
spec:
  ingressClassName: nginx
  tls: [ { hosts: [ "*.example.org" ] } ]
  rules:
    - { host: shop.example.org, http: { paths: [ { path: /cart }, {} ] } }
    - { host: a.b.example.org }
