"""Programs of the load balancers. Database proxies and edges use some of them too."""
