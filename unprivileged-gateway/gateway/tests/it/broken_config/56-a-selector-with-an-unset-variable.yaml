local_view: {}
kubernetes: {}
scrape:
  kubernetes:
    pods:
      role: pod
      selectors:
        - role: pod
          field: spec.nodeName=${NODE_OF_THIS_POD}
