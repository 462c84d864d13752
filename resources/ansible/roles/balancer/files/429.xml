<?xml version="1.0" encoding="UTF-8"?>
<methodResponse><fault><value><struct>
  <member><name>faultCode</name><value><int>429</int></value></member>
  <member><name>faultString</name><value><string>We received too many requests from your internet connection in a short time. Please try again in ten minutes.</string></value></member>
</struct></value></fault></methodResponse>
