from django.db import migrations

from rdq_runner.django.migrations import InstallSchema


class Migration(migrations.Migration):
    dependencies = (("rdq", "0034_revision_33"),)
    operations = (InstallSchema(34),)
